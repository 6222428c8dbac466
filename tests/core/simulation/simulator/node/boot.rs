//! Builds the process of a simulated node from its disks, in the same steps as a real server.
//!
//! Solder's real `Loader` combines the database, the write-ahead log (WAL) and the small files, as
//! the last crash left them. The engine then continues from their state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use solder_base::types::{ClusterId, NodeId, StartHistory};
use solder_engine::boot::{self, Content, Database, LoadError, Loader};
use solder_engine::storage::Host as _;
use solder_engine::storage::repair_log::{Evidence, RepairLog};
use solder_engine::storage::token_feed;
use solder_engine::{Engine, Inputs, MemberTable};
use solder_mvcc::store::{Backend, Store, StoreError};
use solder_replica::boot::{BootError as WalBootError, OpenedStorage};
use solder_wal::{Recovered, WalDamage, WalError};
use test_support::checkers::commit_marker::CommitMarkerChecker;
use test_support::checkers::durability::DurabilityChecker;
use test_support::sim_disk::SimDisk;

use super::NodeProcess;
use super::connections::Links;
use super::flush::FlushThread;
use super::host::SimHost;
use super::store::StoreThread;
use super::wal::WalThread;
use crate::simulator::simulation::Simulation;

pub const CLUSTER_ID: ClusterId = ClusterId(0x50_1d);

impl Simulation {
    pub(super) fn boot(&mut self, id: NodeId) -> Result<NodeProcess, BootError> {
        let starts = self.record_start(id);
        let start = starts.last();

        let options = self.engine_options(id);
        let node = &self.nodes[&id];
        let host = Arc::new(SimHost::new(&node.storage, node.local_time(self.now)));
        let repairs = Arc::new(RepairLog::load(host.clone(), options.ids.incarnation));
        let backend = node.storage.database.open()?;
        let content = self.open_store(id, backend.clone(), &repairs)?;

        self.node_mut(id).storage.damage.is_history_lost |= !matches!(content, Content::Usable(_));

        let rng = self.rng.fork();
        let mut loader =
            Loader { options: &options, host: host.clone(), repairs: repairs.clone(), rng };
        let database = Database { backend: backend.clone(), content };
        let mut storage = loader
            .open_storage(database, self.nodes[&id].storage.wal_disk.clone())
            .map_err(|error| self.classify(id, error))?;
        repairs.save();
        self.on_storage_opened(id, &storage.opened)?;

        let OpenedStorage { store, boot: recovered, .. } = &mut storage.opened;
        let mut hard_state = recovered.restored.hard_state;
        if recovered.restored.loss.is_some() {
            // Every start takes this term from the store, until the damaged WAL is replaced.
            hard_state.term = hard_state.term.max(store.applied().term);
        }
        self.node_mut(id).storage.damage.voters_in_damaged_wal =
            recovered.restored.loss.as_ref().map(|loss| loss.members.voters.clone());
        recovered.restored.has_lost_power = self.config.power_cut_ticks > 0 && start.number != 1;
        // An empty list turns off the detection of restored backups, which needs handshakes.
        recovered.restored.starts =
            if self.config.network.handshakes { starts } else { StartHistory::default() };

        // The checker tracks what is on disk, starting with everything that was just recovered.
        let durable_entries = recovered.restored.entries.iter().map(|entry| entry.id);
        let durability = DurabilityChecker::new(store.applied().index, durable_entries, hard_state);

        if self.config.may_fork() {
            for entry in &recovered.restored.entries {
                self.node_mut(id).storage.log_model.write(entry);
            }
        }

        let mut member_table = MemberTable::new(&storage.rows);
        member_table.set_own_name(id, format!("node{}", id.0));
        let (mut loaded, wal) = loader
            .finish(storage, member_table)
            .map_err(|error| self.classify(id, error.into()))?;
        loaded.conflicts.clone_from(&self.nodes[&id].storage.conflicts);
        let inbox = loaded.inbox.clone();

        // The random offset keeps the nodes from ticking in step.
        let offset = Duration::from_micros(self.rng.u64(..self.config.timeouts.tick));
        let (engine, store) = Engine::start(options, loaded, self.rng.fork(), host.now() - offset);

        Ok(NodeProcess {
            engine,
            inputs: Inputs::default(),
            turn_at: None,
            is_halted: false,
            waiters: Vec::new(),
            tokens: BTreeSet::new(),
            host,
            repairs,
            wal_thread: WalThread::new(wal, durability),
            store_thread: StoreThread::new(store),
            flush_thread: FlushThread::new(backend),
            inbox,
            reports: VecDeque::new(),
            last_report_at: 0,
            links: Links::default(),
            start,
            peer_memories: BTreeMap::new(),
            owed_handshakes: BTreeSet::new(),
            sent_histories: BTreeMap::new(),
            has_met_fork: false,
            has_old_conflict: !self.nodes[&id].storage.conflicts.is_empty(),
        })
    }

    /// Adds this start to the list on the node's disk, and returns the list. If a peer remembers a
    /// start that the list lacks, Solder concludes that the disk was restored from a backup.
    fn record_start(&mut self, id: NodeId) -> StartHistory {
        let may_fail = self.config.has_unrecorded_starts;
        let node = self.node_mut(id);
        node.incarnation += 1;

        // A real server uses a random number. The incarnation is not on disk, so it never repeats.
        let unique_mark = node.incarnation;
        let mut starts = node.storage.starts.clone();
        starts.record_start(unique_mark);

        // This is the worst case. A real disk that is full usually accepts an empty marker file.
        if may_fail && node.storage.database.is_full() {
            starts.set_unrecorded();
            self.stats.unrecorded_starts += 1;
        } else {
            node.storage.starts.clone_from(&starts);
        }
        starts
    }

    /// Opens the database. A server checks all of a small store, but only parts of a large one.
    fn open_store(
        &mut self,
        id: NodeId,
        backend: Arc<dyn Backend>,
        repairs: &RepairLog,
    ) -> Result<Content, BootError> {
        let is_small = self.rng.bool() || repairs.get().store.is_some();
        let check = |store: &Store| match is_small {
            true => boot::check_store(store),
            false => store.leases().and_then(|_| token_feed::read(store)).map(drop),
        };

        let (error, outline) = match Store::open(backend, self.store_options(id)) {
            Err(error) => (error, None),
            Ok(store) if repairs.hidden_damage().is_some() => {
                return Ok(Content::Damaged { outline: Some(store.outline()), is_verified: true });
            }
            Ok(mut store) => {
                if !store.is_initialised() {
                    let membership = self.nodes[&id].initial_membership.clone();
                    let rows = self.config.initial_rows(&membership);
                    store.init_with(CLUSTER_ID, membership, &rows)?;
                }
                match check(&store) {
                    Ok(()) => return Ok(Content::Usable(Box::new(store))),
                    Err(error) => (error, store.receive_mark().is_none().then(|| store.outline())),
                }
            }
        };

        let damage = &mut self.node_mut(id).storage.damage;
        let (StoreError::Corrupt { what }, true) = (&error, damage.may_fail_checks()) else {
            return Err(error.into());
        };
        damage.is_store_lost |= outline.is_none();
        self.stats.unreadable_stores += u64::from(outline.is_none());
        repairs.on_store_damaged(what.clone(), Evidence::Check);
        Ok(Content::Damaged { is_verified: outline.is_some(), outline })
    }

    fn classify(&self, id: NodeId, error: LoadError) -> BootError {
        let damage = &self.nodes[&id].storage.damage;
        let is_damaged = damage.was_wal_damaged || damage.may_fail_checks();
        match error {
            LoadError::Wal(WalBootError::Wal(WalError::Damaged(_)) | WalBootError::Gap(_))
                if is_damaged =>
            {
                BootError::Unrepairable
            }
            LoadError::Wal(WalBootError::Wal(error)) => error.into(),
            LoadError::Wal(WalBootError::Gap(gap)) => BootError::Fatal(gap.to_string()),
            LoadError::Store(error) => error.into(),
        }
    }

    fn on_storage_opened(
        &mut self,
        id: NodeId,
        opened: &OpenedStorage<SimDisk>,
    ) -> Result<(), BootError> {
        let Recovered { warning, damage, loss, .. } = &opened.recovered;
        // The WAL returns a warning if it has dropped a partly written batch.
        self.stats.torn_wal_batches += u64::from(warning.is_some());
        self.stats.covered_wal_damage += u64::from(damage.is_some());
        self.stats.wal_losses += u64::from(loss.is_some());
        self.stats.outdated_stores += u64::from(opened.is_store_outdated);

        let storage = &mut self.node_mut(id).storage;
        if opened.is_store_outdated
            && !storage.damage.was_wal_damaged
            && storage.damage.injections == 0
        {
            return Err(BootError::Fatal("the WAL begins after the store's last entry".into()));
        }
        storage.damage.is_store_suspect |= opened.is_store_outdated;
        storage.damage.is_store_lost |= opened.is_store_outdated;
        // Damage to the store can also leave a gap before the WAL.
        let has_gap =
            matches!(loss, Some(WalDamage::Gap { .. })) && storage.damage.may_fail_checks();
        storage.damage.was_wal_damaged |= has_gap;
        if storage.damage.was_wal_damaged {
            // Even covered damage can destroy a marker.
            storage.commit_markers = CommitMarkerChecker::default();
        } else if let Some(damage) = loss.as_ref().or(damage.as_ref()) {
            return Err(BootError::Fatal(damage.to_string()));
        }

        if loss.is_some() {
            // On real connections, no acknowledgement arrives after the next process's handshake.
            self.queue.drop_messages(id);
            self.maybe_aim_fault_at_repair(id);
        }
        Ok(())
    }
}

pub enum BootError {
    /// An injected disk fault prevented the start. The node tries again later.
    Transient,
    /// The only voter's WAL has lost data, so the node stays down unless the WAL is salvaged.
    Unrepairable,
    /// Recovery failed, which is a bug.
    Fatal(String),
}

impl From<WalError> for BootError {
    fn from(error: WalError) -> BootError {
        match error {
            WalError::Full { .. } | WalError::Io { .. } => BootError::Transient,
            error => BootError::Fatal(error.to_string()),
        }
    }
}

impl From<StoreError> for BootError {
    fn from(error: StoreError) -> BootError {
        match error {
            StoreError::Full { .. } | StoreError::Io { .. } => BootError::Transient,
            error => BootError::Fatal(error.to_string()),
        }
    }
}
