//! The discovery service. Its registry and its store are real; the order of events between two
//! reads of the registry is random.

use std::sync::Arc;

use solder_base::types::{
    ClusterId, Command, Entry, EntryId, LeaseId, Membership, NodeId, Outcome, Payload, ProposalId,
    PutRequest, RangeRequest, Term, TxnOp, TxnRequest,
};
use solder_core::store::{Options, RangeCursor, RevRecord, SimBackend, SliceLimits, Store};
use solder_node::join::{RegisteredBoard, Registrations};
use solder_server::api::discovery::{Registry, Token};

const LEASE: LeaseId = LeaseId(7);

const TOKEN_BYTES: [u8; 16] = [0xab; 16];
pub(crate) const TOKEN: &str = "abababababababababababababababab";

/// The part after the # of the URL, which the service never sees.
pub(crate) const SECRET: [u8; 16] = *b"0123456789abcdef";

pub(crate) struct Service {
    store: Store,
    token: Token,
    /// Registrations that have read the registry, and will write next.
    pub(crate) underway: Vec<Underway>,
}

/// A registration within the service.
pub(crate) struct Underway {
    pub(crate) id: String,
    pub(crate) reply_to: (usize, u32),
    txn: TxnRequest,
}

/// The result of a step.
pub(crate) enum Taken {
    Registered,
    /// Another registration was faster, so the service reads the registry again.
    Outrun,
}

impl Service {
    pub(crate) fn new(size: u32) -> Service {
        let store =
            Store::open(Arc::new(SimBackend::new()), Options::default()).expect("a fresh database");
        let token = Token::new(TOKEN_BYTES);
        let mut service = Service { store, token, underway: Vec::new() };
        service
            .store
            .init(ClusterId(1), Membership::from_voters([NodeId(1)]))
            .expect("a fresh database");
        service.apply(&Command::LeaseGrant { id: LEASE, ttl_s: 604_800 });
        let (key, value) = (service.token.size_key(), size.to_string().into_bytes().into());
        let put = PutRequest { key, value, lease: LEASE, ..PutRequest::default() };
        let txn = TxnRequest { success: vec![TxnOp::Put(put)], ..TxnRequest::default() };
        service.apply(&Command::Txn(txn));
        service
    }

    /// Ends the token.
    pub(crate) fn end(&mut self) {
        self.apply(&Command::LeaseRevoke { id: LEASE, only_in: None });
    }

    /// The registry as boards see it. `None`: the token does not exist.
    pub(crate) fn registered(&self) -> Option<Registrations> {
        let registry = self.registry()?;
        let size = registry.node("_config/size")?.value.parse().expect("a number");
        let boards =
            registry.members().map(|node| RegisteredBoard::parse(node.name.to_owned(), node.value));
        Some(Registrations::new(size, boards, &SECRET, TOKEN))
    }

    /// Reads the registry for a registration. `Some`: it is answered at once, because the id exists
    /// or the token is full.
    pub(crate) fn begin(&mut self, id: &str, reply_to: (usize, u32)) -> Option<()> {
        let registry = self.registry()?;
        if registry.node(id).is_some() || registry.is_full() {
            return Some(());
        }
        let txn = registry.register_txn(&self.token, id, &format!("{id}=https://{id}:2380"));
        self.underway.push(Underway { id: id.to_owned(), reply_to, txn });
        None
    }

    pub(crate) fn finish(&mut self, underway: &Underway) -> Taken {
        match self.apply(&Command::Txn(underway.txn.clone())) {
            Outcome::Txn(txn) if txn.succeeded => Taken::Registered,
            Outcome::Txn(_) => Taken::Outrun,
            outcome => panic!("a txn led to {outcome:?}"),
        }
    }

    fn registry(&self) -> Option<Registry> {
        let request = RangeRequest { range: self.token.keys(), ..RangeRequest::default() };
        let at = self.store.range_at(&request).expect("a range");
        let revision = at.at.main;
        let slice = self
            .store
            .range(&mut RangeCursor::new(at), SliceLimits { rows: 64, bytes: 64 << 10 })
            .expect("a range");
        let rows: Vec<RevRecord> = slice.rows.iter().map(RevRecord::from).collect();
        Registry::from_rows(&self.token, &rows, revision)
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        let id = EntryId { term: Term(1), index: self.store.applied().index.next() };
        let payload = Payload::Command { id: ProposalId::default(), data: command.encode() };
        self.store.apply_fully(&Entry { id, payload }).expect("a command")
    }
}
