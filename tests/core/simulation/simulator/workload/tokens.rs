//! Creates, revokes and uses access tokens. They are hidden keys, which each engine reports to its
//! server in `EngineEvent::AccessRows`. Withdrawn access must stay withdrawn:
//!
//! - Once a revocation is acknowledged, no member accepts the token after its read barrier, however
//!   far it was behind.
//! - A member that has rejected a token never accepts it again, unless its store is suspect.

use std::collections::BTreeSet;

use solder_base::types::reserved::ACCESS_PREFIX;
use solder_base::types::{
    Bytes, Command, DeleteRangeRequest, KeyRange, NodeId, PutRequest, TxnOp, TxnRequest,
};
use solder_engine::Request;
use solder_engine::storage::token_feed::TokenRow;

use crate::simulator::queue::SimEvent;
use crate::simulator::simulation::{Phase, Simulation};
use crate::simulator::{SECOND, SimResult, trace};

#[derive(Default)]
pub struct Tokens {
    created: u64,
    /// The tokens whose creation is acknowledged, and the last one whose revocation is.
    valid: Vec<String>,
    revoked: Option<String>,
}

impl Simulation {
    pub fn use_token(&mut self) -> SimResult {
        if self.phase != Phase::Faults || self.config.may_fork() {
            return Ok(());
        }
        let delay = self.rng.u64(..SECOND);
        self.schedule(delay, SimEvent::UseToken);

        let node = self.random_node();
        if self.is_paused(node) {
            return Ok(());
        }
        match self.workload.tokens.valid.pop() {
            Some(token) if self.rng.bool() => self.revoke_token(node, token),
            Some(token) => {
                self.workload.tokens.valid.push(token);
                self.use_revoked_token(node)
            }
            None => self.create_token(node),
        }
    }

    fn create_token(&mut self, node: NodeId) -> SimResult {
        self.workload.tokens.created += 1;
        let token = format!("token{}", self.workload.tokens.created);
        let put =
            PutRequest { key: key_of(&token), value: "secret".into(), ..PutRequest::default() };

        self.propose(node, transaction(TxnOp::Put(put)), |sim, result| {
            sim.workload.tokens.valid.extend(result.is_ok().then_some(token));
            Ok(())
        })
    }

    fn revoke_token(&mut self, node: NodeId, token: String) -> SimResult {
        let delete = DeleteRangeRequest { range: KeyRange::single(key_of(&token)), prev_kv: false };
        self.propose(node, transaction(TxnOp::DeleteRange(delete)), |sim, result| {
            if result.is_err() {
                return Ok(());
            }
            sim.stats.tokens_revoked += 1;
            sim.workload.tokens.revoked = Some(token);

            // Other members are most likely to be behind right now.
            let other = sim.random_node();
            if sim.is_paused(other) { Ok(()) } else { sim.use_revoked_token(other) }
        })
    }

    fn use_revoked_token(&mut self, node: NodeId) -> SimResult {
        let Some(token) = self.workload.tokens.revoked.clone().filter(|_| self.is_running(node))
        else {
            return Ok(());
        };
        self.stats.lagging_token_uses += u64::from(self.process(node).tokens.contains(&token));

        self.request(node, Request::Barrier, move |sim, result| {
            if result.is_ok()
                && sim.process(node).tokens.contains(&token)
                && sim.has_exact_tokens(node)
            {
                return Err(format!("{node} accepts {token} after its revocation"));
            }
            Ok(())
        })
    }

    /// Damaged rows may have added or dropped any token, and a snapshot may have passed that on.
    fn has_exact_tokens(&self, id: NodeId) -> bool {
        self.nodes[&id].storage.damage.injections == 0 && self.checkers.policies.doubtful.is_empty()
    }

    pub fn on_access_rows(&mut self, id: NodeId, rows: Vec<TokenRow>) -> SimResult {
        let tokens: BTreeSet<String> = rows.into_iter().map(|row| row.name).collect();
        trace::log(self.now, || format!("    {id} accepts {tokens:?}"));
        let is_exact = self.has_exact_tokens(id);
        let raft = self.process(id).raft();
        // The store may have found its damage since it sent these rows.
        let trusts_store = !raft.is_store_damaged() && !self.process(id).is_receiving_snapshot();
        let node = self.nodes.get_mut(&id).unwrap();
        let (storage, process) = (&mut node.storage, node.process.as_mut().unwrap());

        // A stale row can bring a token back, like any other key, until a check finds the damage.
        if storage.damage.is_store_suspect && trusts_store {
            storage.withdrawn_tokens.retain(|token| !tokens.contains(token));
        }
        if let Some(token) = storage.withdrawn_tokens.intersection(&tokens).next() {
            return Err(format!("{id} accepts {token} again"));
        }
        // A board that cannot write cannot remember a revocation.
        if is_exact && !storage.damage.has_had_write_error {
            storage.withdrawn_tokens.extend(process.tokens.difference(&tokens).cloned());
        }
        process.tokens = tokens;
        Ok(())
    }
}

fn key_of(token: &str) -> Bytes {
    format!("{ACCESS_PREFIX}{token}").as_str().into()
}

/// Solder changes tokens only in transactions.
fn transaction(op: TxnOp) -> Command {
    Command::Txn(TxnRequest { success: vec![op], ..TxnRequest::default() })
}
