//! A *drain* takes an instance, or all instances of a board, out of service without stopping them.
//!
//! ```text
//!   /_solder/drains/MEMBER       the reason for draining the whole board
//!   /_solder/drains/MEMBER/ID    the reason for draining one instance
//!   /_solder/drained/MEMBER      the name of a member that is or was drained (`drain_handover`)
//! ```
//!
//! The keys have no lease, so any board can drain an offline board, and a drain survives reboots.
//! Every catalog applies the drains itself. The drained board also follows them with `OwnDrains`
//! and publishes its instances as unhealthy, for etcd clients.

use std::collections::BTreeMap;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::{or, pending};
use solder_base::signal::{Job, finished};
use solder_base::types::reserved::{DRAINED_NAMES_PREFIX, DRAINS_PREFIX};
use solder_base::types::{Bytes, DeleteRangeRequest, Error, KeyRange, NodeId, PutRequest, TxnOp};
use solder_engine::SharedEvent;
use solder_event_loop::WatchStream;
use solder_member::{Cluster, into_events};
use solder_mvcc::store::RevRecord;

use super::names::{decode_id, encode_id, parse_member};

/// The reason is published with each drained instance, whose size is limited.
pub(super) const REASON_BYTES_MAX: usize = 200;

const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error("the cluster has no board named {board:?}. `solder status` lists the boards")]
    UnknownBoard { board: String },
    #[error("{board} has no instance {id:?}. `solder service list` lists the instances")]
    UnknownInstance { board: String, id: String },
    #[error(
        "cannot drain {id:?} on {board}, because a client wrote its key. Change the key instead"
    )]
    NotRegistered { board: String, id: String },
    #[error("the reason is not valid. Use one line of at most {REASON_BYTES_MAX} bytes")]
    InvalidReason,
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// What a drain applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DrainTarget {
    pub(super) member: NodeId,
    /// `None` is the whole board.
    pub(super) id: Option<String>,
}

impl DrainTarget {
    pub(super) fn board(member: NodeId) -> DrainTarget {
        DrainTarget { member, id: None }
    }

    pub(super) fn instance(member: NodeId, id: &str) -> DrainTarget {
        DrainTarget { member, id: Some(id.to_owned()) }
    }

    pub(super) fn parse(key: &[u8]) -> Option<DrainTarget> {
        let path = str::from_utf8(key).ok()?.strip_prefix(DRAINS_PREFIX)?;
        match path.split_once('/') {
            Some((member, id)) => {
                Some(DrainTarget::instance(parse_member(member)?, &decode_id(id)?))
            }
            None => Some(DrainTarget::board(parse_member(path)?)),
        }
    }

    pub(super) fn key(&self) -> Bytes {
        let key = match &self.id {
            Some(id) => format!("{DRAINS_PREFIX}{}/{}", self.member, encode_id(id)),
            None => format!("{DRAINS_PREFIX}{}", self.member),
        };
        key.into_bytes().into()
    }

    /// Stores the drain, or deletes it if there is no reason. Writes nothing if this board's store
    /// already has that result.
    pub(super) async fn write(&self, cluster: &Cluster, reason: Option<&str>) -> Result<(), Error> {
        let range = KeyRange::single(self.key());
        let value = reason.map(|reason| Bytes::from(reason.as_bytes()));

        let stored = cluster.read_hidden(range).await?;
        if stored.first().map(|row| &row.value) == value.as_ref() {
            return Ok(());
        }

        let mut operations = vec![set_key(self.key(), reason)];
        if let Some(name) = cluster.named_members().get(&self.member) {
            operations.push(set_key(name_key(self.member), Some(name)));
        }
        cluster.write_hidden(operations).await
    }
}

pub(super) fn name_key(member: NodeId) -> Bytes {
    format!("{DRAINED_NAMES_PREFIX}{member}").into_bytes().into()
}

/// Writes the key, or deletes it if there is no value.
pub(super) fn set_key(key: Bytes, value: Option<&str>) -> TxnOp {
    match value {
        Some(value) => TxnOp::Put(PutRequest { key, value: value.into(), ..PutRequest::default() }),
        None => {
            TxnOp::DeleteRange(DeleteRangeRequest { range: KeyRange::single(key), prev_kv: false })
        }
    }
}

/// A copy of the stored drains.
#[derive(Default)]
pub(super) struct DrainTable {
    pub(super) reasons: BTreeMap<DrainTarget, String>,
}

impl DrainTable {
    /// Applies a changed key. Returns whether the key is a drain.
    pub(super) fn apply(&mut self, record: &RevRecord) -> bool {
        let Some(target) = DrainTarget::parse(&record.key) else { return false };

        if record.tombstone {
            self.reasons.remove(&target);
        } else {
            self.reasons.insert(target, String::from_utf8_lossy(&record.value).into_owned());
        }
        true
    }

    /// Returns the reason for an instance's own drain, or else for its board's drain.
    pub(super) fn reason(&self, member: NodeId, id: &str) -> Option<&str> {
        if self.reasons.is_empty() {
            return None;
        }

        let own = self.reasons.get(&DrainTarget::instance(member, id));
        own.or_else(|| self.reasons.get(&DrainTarget::board(member))).map(String::as_str)
    }
}

/// Follows the drains of this board.
///
/// It starts with the local store, so that mDNS respects drains without a leader. The board may
/// have been drained while it was offline, so it loads the drains again after a read barrier.
pub struct OwnDrains {
    cluster: Cluster,
    table: DrainTable,
    changes: Option<WatchStream>,
    loading: Option<Job<LoadedDrains>>,
    freshness: Freshness,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Freshness {
    Local,
    AfterBarrier,
}

struct LoadedDrains {
    rows: Vec<RevRecord>,
    changes: WatchStream,
    freshness: Freshness,
}

enum DrainEvent {
    Loaded(LoadedDrains),
    Changed(Vec<SharedEvent>),
    WatchEnded,
}

impl OwnDrains {
    /// Nothing is read before the first call of `changed`.
    pub fn new(cluster: Cluster) -> OwnDrains {
        OwnDrains {
            loading: Some(Box::pin(load(cluster.clone(), Freshness::Local))),
            cluster,
            table: DrainTable::default(),
            changes: None,
            freshness: Freshness::Local,
        }
    }

    /// Returns whether all drains from before this board's start are known.
    pub fn is_loaded(&self) -> bool {
        self.freshness == Freshness::AfterBarrier
    }

    /// Returns why the instance is drained, or `None` if it is in service.
    pub fn reason(&self, id: &str) -> Option<&str> {
        self.table.reason(self.cluster.id(), id)
    }

    /// Deletes the drain of a removed instance. Needs a quorum.
    pub async fn forget(&self, id: &str) -> Result<(), Error> {
        // Another board may have written the drain just before the removal.
        self.cluster.read_barrier().await?;
        DrainTarget::instance(self.cluster.id(), id).write(&self.cluster, None).await
    }

    /// Waits until `reason` or `is_loaded` may have changed. Cancel-safe.
    pub async fn changed(&mut self) {
        let loaded = async { DrainEvent::Loaded(finished(&mut self.loading).await) };

        match or(loaded, next_change(&mut self.changes)).await {
            DrainEvent::Loaded(loaded) => {
                self.table = DrainTable::default();
                for row in &loaded.rows {
                    self.table.apply(row);
                }
                self.changes = Some(loaded.changes);
                self.freshness = loaded.freshness;
            }
            DrainEvent::Changed(events) => {
                for event in &events {
                    self.table.apply(&event.record);
                }
            }
            DrainEvent::WatchEnded => self.changes = None,
        }

        let needs_load = !self.is_loaded() || self.changes.is_none();
        if needs_load && self.loading.is_none() {
            self.loading = Some(Box::pin(load(self.cluster.clone(), Freshness::AfterBarrier)));
        }
    }
}

async fn next_change(changes: &mut Option<WatchStream>) -> DrainEvent {
    let Some(changes) = changes else { return pending().await };

    let events = changes.next().await.ok().and_then(|message| into_events(message.payload));
    events.map_or(DrainEvent::WatchEnded, DrainEvent::Changed)
}

/// Reads this board's drains, and retries until that succeeds.
async fn load(cluster: Cluster, freshness: Freshness) -> LoadedDrains {
    loop {
        match try_load(&cluster, freshness).await {
            Ok(loaded) => return loaded,
            Err(error) => log::debug!("cannot read this board's drains: {error}"),
        }
        Timer::after(RETRY_DELAY).await;
    }
}

async fn try_load(cluster: &Cluster, freshness: Freshness) -> Result<LoadedDrains, Error> {
    if freshness == Freshness::AfterBarrier {
        let had_leader = false;
        cluster.wait_leader_changed(had_leader).await;
        cluster.read_barrier().await?;
    }

    let ranges = [KeyRange::prefix(&DrainTarget::board(cluster.id()).key())];
    let (rows, revision) = cluster.read_ranges(&ranges).await?;
    Ok(LoadedDrains { rows, changes: cluster.watch_ranges(&ranges, revision), freshness })
}
