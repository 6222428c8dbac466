//! Rejects a write that would give a board more than [`BOARD_RULES_MAX`] rules. Wires and schedules
//! count as rules. Limits do not count, and rules that are already stored always run.
//!
//! The state machine must not make this check, because a committed write must have the same
//! result on every member and in every replay. So each member checks its own clients. Counting
//! reads all keys of a board, so one count gives the member an *allowance* of further rules that it
//! accepts without counting. Members that take writes at the same time can exceed the limit by one
//! allowance or one transaction each.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_api::codec::{ApiError, ApiResult, Code};
use solder_base::budget::{Budget, BudgetPermit};
use solder_base::types::{Bytes, Command, KeyRange, Revision, TxnOp};
use solder_device_logic::{BOARD_RULES_MAX, BoardList, DEVICES, DeviceName, check_rule_count};
use solder_member::Member;
use solder_mvcc::store::RecordRef;

/// Filling a board takes about twenty counts.
const ALLOWANCE_MAX: usize = BOARD_RULES_MAX / 20;

/// An allowance expires, because it does not reflect the writes through other members.
const ALLOWANCE_LIFETIME: Duration = Duration::from_secs(1);

/// The most writes of new rules that are in progress together.
const WRITES_MAX: usize = 1024;

pub(super) struct RuleLimit {
    /// By the name of the board.
    allowances: RefCell<BTreeMap<String, Allowance>>,
    /// A write holds one share until it is applied. A count takes all shares, so it misses no write.
    writes: Rc<Budget>,
}

struct Allowance {
    rules: usize,
    expires_at: Instant,
}

/// What one branch of a write does to rules.
#[derive(Default)]
struct Branch {
    /// The keys of the rules that it may put, by board.
    puts: BTreeMap<String, BTreeSet<Bytes>>,
    /// The ranges that it is certain to delete.
    deletes: Vec<KeyRange>,
}

impl RuleLimit {
    pub(super) fn new() -> RuleLimit {
        RuleLimit { allowances: RefCell::default(), writes: Budget::new(WRITES_MAX) }
    }

    /// Checks a write. The caller holds the permit until the write has been applied.
    pub(super) async fn admit(
        &self,
        member: &Member,
        command: &Command,
    ) -> ApiResult<Option<BudgetPermit>> {
        let branches = Branch::all_of(command);
        let permit = self.writes.acquire(1).await;
        if self.spend_allowances(&branches) {
            return Ok(Some(permit));
        }
        drop(permit);

        // The client may just have added or removed rules through another member.
        member.read_barrier().await?;
        let mut growing = Vec::new();
        for branch in &branches {
            for (board, keys) in &branch.puts {
                if is_board(member, board).await? && has_new_key(member, keys).await? {
                    growing.push((branch, board));
                }
            }
        }
        if growing.is_empty() {
            return Ok(None);
        }

        // Another write may have renewed the allowances while this write has waited.
        let mut permit = self.writes.acquire(WRITES_MAX).await;
        if !self.spend_allowances(&branches) {
            self.count_and_renew(member, &growing).await?;
        }
        permit.shrink_to(1);
        Ok(Some(permit))
    }

    /// Returns false unless the allowances cover all puts, as if each were a new rule.
    fn spend_allowances(&self, branches: &[Branch]) -> bool {
        let now = Instant::now();
        let mut allowances = self.allowances.borrow_mut();
        allowances.retain(|_, allowance| allowance.expires_at > now);

        for (board, keys) in branches.iter().flat_map(|branch| &branch.puts) {
            match allowances.get_mut(board) {
                Some(allowance) if allowance.rules >= keys.len() => allowance.rules -= keys.len(),
                _ => return false,
            }
        }
        true
    }

    async fn count_and_renew(&self, member: &Member, growing: &[(&Branch, &String)]) -> ApiResult {
        for &(_, board) in growing {
            self.allowances.borrow_mut().remove(board);
        }

        for &(branch, board) in growing {
            let (before, after) = branch.count_rules(member, board).await?;
            check_rule_count(board, before, after)
                .map_err(|error| ApiError::new(Code::ResourceExhausted, error.to_string()))?;

            // Either branch may run, or none, so the highest count decides.
            let free = BOARD_RULES_MAX.saturating_sub(before.max(after));
            let full =
                Allowance { rules: ALLOWANCE_MAX, expires_at: Instant::now() + ALLOWANCE_LIFETIME };
            let mut allowances = self.allowances.borrow_mut();
            let allowance = allowances.entry(board.clone()).or_insert(full);
            allowance.rules = allowance.rules.min(free);
        }
        Ok(())
    }
}

impl Branch {
    fn all_of(command: &Command) -> [Branch; 2] {
        let mut success = Branch::default();
        let mut failure = Branch::default();
        match command {
            Command::Put(put) => success.add_put(&put.key),
            Command::Txn(txn) => {
                let is_certain = true;
                success.add_ops(&txn.success, is_certain);
                failure.add_ops(&txn.failure, is_certain);
            }
            _ => {}
        }
        [success, failure]
    }

    fn add_ops(&mut self, ops: &[TxnOp], is_certain: bool) {
        for op in ops {
            match op {
                TxnOp::Put(put) => self.add_put(&put.key),
                TxnOp::DeleteRange(delete) if is_certain => self.deletes.push(delete.range.clone()),
                TxnOp::Txn(nested) => {
                    let is_certain = false;
                    self.add_ops(&nested.success, is_certain);
                    self.add_ops(&nested.failure, is_certain);
                }
                TxnOp::DeleteRange(_) | TxnOp::Range(_) => {}
            }
        }
    }

    fn add_put(&mut self, key: &Bytes) {
        if let Some(board) = board_of_rule(key) {
            self.puts.entry(board).or_default().insert(key.clone());
        }
    }

    /// Returns how many rules a board has before and after this branch.
    async fn count_rules(&self, member: &Member, board: &str) -> ApiResult<(usize, usize)> {
        let puts = &self.puts[board];
        let mut before = 0;
        let mut after = puts.len();
        let mut visit = |record: RecordRef<'_>| {
            if board_of_rule(record.key).is_some() {
                let is_changed = puts.contains(&Bytes::from(record.key))
                    || self.deletes.iter().any(|range| range.contains(record.key));
                before += 1;
                after += usize::from(!is_changed);
            }
        };

        let keys = KeyRange::prefix(format!("{DEVICES}{board}/").as_bytes());
        member.scan(keys, Revision(0), &mut visit).await?;
        Ok((before, after))
    }
}

fn board_of_rule(key: &[u8]) -> Option<String> {
    let (output, part) = DeviceName::from_key(key)?;
    part.is_automation().then_some(output.board)
}

/// Other programs may keep any number of their own keys under `devices/`, as they can in etcd.
async fn is_board(member: &Member, name: &str) -> ApiResult<bool> {
    let is_member = member.membership().names_by_id().values().any(|other| other == name);
    Ok(is_member && member.has_key_in(KeyRange::single(BoardList::key(name))).await?)
}

async fn has_new_key(member: &Member, keys: &BTreeSet<Bytes>) -> ApiResult<bool> {
    for key in keys {
        if !member.has_key_in(KeyRange::single(key.clone())).await? {
            return Ok(true);
        }
    }
    Ok(false)
}
