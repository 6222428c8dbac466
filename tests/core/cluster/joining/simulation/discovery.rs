//! The discovery service, with the real registry code on a real in-memory store.
//!
//! A registration has two steps. The service reads the registry, and later writes with a
//! transaction that fails if the registry has changed. The simulation runs other events in between.
//!
//! This is one part of a simulation in which boards form a cluster from a shared discovery URL. The
//! URL has a token, under which the service keeps the planned cluster size and the registered
//! boards (the registry). The first registered board founds the cluster, so the order must be
//! unambiguous.

use std::sync::Arc;

use solder_base::types::{
    ClusterId, Command, Entry, EntryId, LeaseId, Membership, NodeId, Outcome, Payload, ProposalId,
    PutRequest, RangeRequest, Term, TxnOp, TxnRequest,
};
use solder_join::registry::{Registry, Token};
use solder_join::{RegisteredBoard, Registrations};
use solder_mvcc::store::{Options, RangeCursor, RevRecord, SliceLimits, Store};
use test_support::store::{SimBackend, StoreExt as _};

const TOKEN_BYTES: [u8; 16] = [0xab; 16];
/// `TOKEN_BYTES` in hex, as it appears in the URL.
pub(super) const TOKEN: &str = "abababababababababababababababab";

/// The part of the discovery URL after the `#`. The boards know it, and the service does not. A
/// board uses it to verify the ID of each registration, and so to recognize foreign clients.
pub(super) const SECRET: [u8; 16] = *b"0123456789abcdef";

/// All keys of the token are attached to this lease.
const TOKEN_LEASE: LeaseId = LeaseId(7);
const TOKEN_TTL_S: i64 = 7 * 86_400;

pub(super) struct DiscoveryService {
    store: Store,
    token: Token,
}

/// The result of the first step of a registration.
pub(super) enum Prepared {
    /// Pass this transaction to [`DiscoveryService::commit_registration`].
    Write(TxnRequest),
    /// The ID is already registered, or the registry is full.
    NothingToWrite,
    TokenExpired,
}

impl DiscoveryService {
    /// Creates a service with one token, for a cluster of `size` boards.
    pub(super) fn new(size: u32) -> DiscoveryService {
        let store = Store::open(Arc::new(SimBackend::new()), Options::default()).unwrap();
        let mut service = DiscoveryService { store, token: Token::new(TOKEN_BYTES) };
        // The store needs a cluster ID and a voter. These are the service's own, and do not matter.
        service.store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).unwrap();

        service.apply(&Command::LeaseGrant { id: TOKEN_LEASE, ttl_s: TOKEN_TTL_S });
        let put_size = TxnOp::Put(PutRequest {
            key: service.token.size_key(),
            value: size.to_string().into_bytes().into(),
            lease: TOKEN_LEASE,
            ..PutRequest::default()
        });
        let txn = TxnRequest { success: vec![put_size], ..TxnRequest::default() };
        service.apply(&Command::Txn(txn));
        service
    }

    /// Revokes the lease, which deletes the size and all registrations.
    pub(super) fn expire_token(&mut self) {
        // `only_in` would restrict the command to one Raft term.
        self.apply(&Command::LeaseRevoke { id: TOKEN_LEASE, only_in: None });
    }

    /// Returns the registrations as a board parses them, or `None` if the token has expired.
    pub(super) fn registrations(&self) -> Option<Registrations> {
        let registry = self.read_registry()?;
        let size = registry.node("_config/size")?.value.parse().unwrap();
        let boards =
            registry.members().map(|node| RegisteredBoard::parse(node.name.to_owned(), node.value));
        Some(Registrations::new(size, boards, &SECRET, TOKEN))
    }

    pub(super) fn prepare_registration(&self, id: &str) -> Prepared {
        let Some(registry) = self.read_registry() else { return Prepared::TokenExpired };
        // The service accepts 16 registrations beyond the size before it is full. It cannot tell
        // boards from foreign clients, because it does not know the secret.
        if registry.node(id).is_some() || registry.is_full() {
            return Prepared::NothingToWrite;
        }
        // The value of a registration is `NAME=PEER_URL`.
        Prepared::Write(registry.register_txn(&self.token, id, &format!("{id}=https://{id}:2380")))
    }

    /// Returns false if the registry has changed since the transaction was prepared.
    pub(super) fn commit_registration(&mut self, txn: TxnRequest) -> bool {
        match self.apply(&Command::Txn(txn)) {
            Outcome::Txn(outcome) => outcome.succeeded,
            outcome => panic!("unexpected outcome of a transaction: {outcome:?}"),
        }
    }

    /// Returns `None` if the size key is missing, which means that the token has expired.
    fn read_registry(&self) -> Option<Registry> {
        let request = RangeRequest { range: self.token.keys(), ..RangeRequest::default() };
        let range = self.store.range_at(&request).unwrap();
        // The transaction of a registration requires that no member was created after this
        // revision. That is how it detects a concurrent registration.
        let revision = range.at.main;

        // One slice holds the whole registry, which has at most 9 members and 16 late
        // registrations.
        let limits = SliceLimits { rows: 64, bytes: 64 << 10 };
        let slice = self.store.range(&mut RangeCursor::new(range), limits).unwrap();
        let rows: Vec<RevRecord> = slice.rows.iter().map(RevRecord::from).collect();
        Registry::from_rows(&self.token, &rows, revision)
    }

    /// Applies a command as the next Raft entry. There is no Raft, so it takes effect immediately.
    fn apply(&mut self, command: &Command) -> Outcome {
        let id = EntryId { term: Term(1), index: self.store.applied().index.next() };
        let payload = Payload::Command { id: ProposalId::default(), data: command.encode() };
        self.store.apply_fully(&Entry { id, payload }).unwrap()
    }
}
