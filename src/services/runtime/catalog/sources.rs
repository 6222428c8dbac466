//! What the catalog knows, and how it derives a service's entries from that. There is no I/O here.
//!
//! 1. Each published key is an entry.
//! 2. A member's registration without a published key is an offline entry.
//! 3. A failed probe or a drain makes an entry unhealthy.
//!
//! The last two steps make a copy. Its memory is reserved in advance: with the registration, or
//! with the published key if its board is not a member.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use solder_base::types::{Bytes, NodeId};
use solder_mvcc::store::RevRecord;

use super::entry::{Board, Drain, Entry};
use super::key_filter::KeyFilter;
use super::probes::Endpoint;
use crate::budget::{entry_bytes, key_bytes};
use crate::drain::{DrainError, DrainTable, DrainTarget};
use crate::instance::{Instance, Status};
use crate::names::{InstanceId, parse_instance_key, parse_registration_key};

#[derive(Default)]
pub(super) struct Sources {
    /// The instances as they are stored, by ID and board.
    published: BTreeMap<(InstanceId, Rc<str>), Published>,
    registered: BTreeMap<(InstanceId, NodeId), Registration>,
    drains: DrainTable,
    pub(super) filter: KeyFilter,
    pub(super) members: Vec<Board>,
    pub(super) unreachable: BTreeSet<Endpoint>,
    /// The memory of all published keys and registrations.
    bytes: usize,
    bytes_max: usize,
}

struct Published {
    entry: Rc<Entry>,
    bytes: usize,
}

struct Registration {
    /// It takes less memory unparsed, and is needed only while the board is offline.
    value: Bytes,
    created: u64,
    modified: u64,
    bytes: usize,
}

/// Whose entries a changed key may affect.
pub(super) enum Affected {
    Nothing,
    Service(String),
    Everything,
}

impl Sources {
    pub(super) fn new(members: Vec<Board>, bytes_max: usize) -> Sources {
        Sources { members, bytes_max, ..Sources::default() }
    }

    /// Full sources ignore all further changes, so no lookup may use them.
    pub(super) fn is_full(&self) -> bool {
        self.bytes > self.bytes_max
    }

    /// Applies a changed key.
    pub(super) fn apply(&mut self, record: &RevRecord) -> Affected {
        if self.is_full() {
            Affected::Nothing
        } else if let Some((id, board)) = parse_instance_key(&record.key) {
            self.apply_instance(&id, board.into(), record);
            Affected::Service(id.service)
        } else if let Some((id, member)) = parse_registration_key(&record.key) {
            self.apply_registration(&id, member, record);
            Affected::Service(id.service)
        } else if self.drains.apply(record) {
            Affected::Everything
        } else {
            self.filter.check_unrelated(record);
            Affected::Nothing
        }
    }

    /// A key that the filter leaves out counts as a deletion.
    fn apply_instance(&mut self, id: &InstanceId, board: Rc<str>, record: &RevRecord) {
        let key = (id.clone(), board.clone());
        self.bytes -= self.published.remove(&key).map_or(0, |previous| previous.bytes);

        let member = self.member_id(&board);
        let is_registered =
            member.is_some_and(|member| self.registered.contains_key(&(id.clone(), member)));
        let Some(instance) = self.filter.admit(record, &id.service, is_registered) else {
            return;
        };

        // A member may publish an instance before its registration.
        let copy_bytes = if member.is_some() { 0 } else { entry_bytes(id, &instance) };
        let bytes = key_bytes(id, &instance) + board.len() + copy_bytes;
        self.bytes += bytes;

        let entry = Entry {
            id: id.clone(),
            board,
            instance,
            is_offline: false,
            created: record.create.0.unsigned_abs(),
            modified: record.rev.main.0.unsigned_abs(),
        };
        self.published.insert(key, Published { entry: Rc::new(entry), bytes });
    }

    fn apply_registration(&mut self, id: &InstanceId, member: NodeId, record: &RevRecord) {
        let key = (id.clone(), member);
        self.bytes -= self.registered.remove(&key).map_or(0, |previous| previous.bytes);
        if record.tombstone {
            return;
        }

        let offline = Instance::parse(&record.value).unwrap_or_default();
        let bytes = key_bytes(id, &offline) + record.value.len();
        self.bytes += bytes;

        let registration = Registration {
            value: record.value.clone(),
            created: record.create.0.unsigned_abs(),
            modified: record.rev.main.0.unsigned_abs(),
            bytes,
        };
        self.registered.insert(key, registration);
    }

    /// The number of published or of registered instances, whichever is larger.
    pub(super) fn instance_count(&self) -> usize {
        self.published.len().max(self.registered.len())
    }

    /// The names of all services that have a key. A name may be repeated.
    pub(super) fn services(&self) -> impl Iterator<Item = &String> {
        let published = self.published.keys().map(|(id, _)| &id.service);
        published.chain(self.registered.keys().map(|(id, _)| &id.service))
    }

    /// Returns the sorted entries of a service.
    pub(super) fn entries(&self, service: &str) -> Vec<Rc<Entry>> {
        let first = InstanceId { service: service.to_owned(), id: String::new() };
        let mut entries = Vec::new();

        let published = self.published.range((first.clone(), Rc::from(""))..);
        for (_, Published { entry, .. }) in
            published.take_while(|((id, _), _)| id.service == service)
        {
            entries.push(entry.clone());
        }

        let registered = self.registered.range((first, NodeId(0))..);
        for ((id, member), registration) in
            registered.take_while(|((id, _), _)| id.service == service)
        {
            let Some(board) = self.board_name(*member) else { continue };
            if !self.published.contains_key(&(id.clone(), board.into())) {
                entries.push(Rc::new(offline_entry(id, board, registration)));
            }
        }

        for entry in &mut entries {
            self.apply_probe_and_drain(entry);
        }

        entries.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        entries
    }

    /// Copies the entry only if it changes, so that most instances are in memory once.
    fn apply_probe_and_drain(&self, entry: &mut Rc<Entry>) {
        if let Some(endpoint) = Endpoint::of_healthy(&entry.instance)
            && self.unreachable.contains(&endpoint)
        {
            mark_unreachable(&mut Rc::make_mut(entry).instance, endpoint);
        }

        // A drain moves a singleton. Until then, clients have no other instance to use.
        if entry.instance.singleton && entry.instance.healthy {
            return;
        }

        if let Some(member) = self.member_id(&entry.board)
            && let Some(reason) = self.drains.reason(member, &entry.id.id)
            && (entry.instance.healthy || entry.instance.drained.as_deref() != Some(reason))
        {
            Rc::make_mut(entry).instance.drain(reason);
        }
    }

    /// Returns where to probe an entry, if it was published as healthy.
    pub(super) fn endpoint(&self, entry: &Entry) -> Option<Endpoint> {
        let published = self.published.get(&(entry.id.clone(), entry.board.clone()))?;
        Endpoint::of_healthy(&published.entry.instance)
    }

    pub(super) fn boards(&self) -> Vec<Board> {
        let mut boards = self.members.clone();
        for board in &mut boards {
            board.drained = self.drains.reasons.get(&DrainTarget::board(board.id)).cloned();
        }
        boards
    }

    /// Returns the drains of the current members.
    pub(super) fn drains(&self) -> Vec<Drain> {
        let mut drains = Vec::new();
        for (target, reason) in &self.drains.reasons {
            if let Some(board) = self.board_name(target.member) {
                drains.push(Drain {
                    board: board.to_owned(),
                    id: target.id.clone(),
                    reason: reason.clone(),
                });
            }
        }
        drains
    }

    /// Finds the board or instance that a user wants to drain or undrain.
    pub(super) fn drain_target(
        &self,
        board: &str,
        id: Option<&str>,
    ) -> Result<DrainTarget, DrainError> {
        let member = self.member_id(board);
        let board = board.to_owned();
        let Some(id) = id else {
            return member.map(DrainTarget::board).ok_or(DrainError::UnknownBoard { board });
        };

        if let Some(target) = member.and_then(|member| self.instance_target(member, id)) {
            return Ok(target);
        }

        let id = id.to_owned();
        if self.published.keys().any(|(known, owner)| **owner == *board && known.id == id) {
            Err(DrainError::NotRegistered { board, id })
        } else if member.is_some() {
            Err(DrainError::UnknownInstance { board, id })
        } else {
            Err(DrainError::UnknownBoard { board })
        }
    }

    fn instance_target(&self, member: NodeId, id: &str) -> Option<DrainTarget> {
        // A drain can outlast its instance, and it must still be possible to end it.
        let exact = DrainTarget::instance(member, id);
        let is_registered =
            self.registered.keys().any(|(known, owner)| *owner == member && known.id == id);
        if is_registered || self.drains.reasons.contains_key(&exact) {
            return Some(exact);
        }

        // A default ID is a service's name, which ignores case.
        let default = InstanceId::new(id, id);
        let target = DrainTarget::instance(member, &default.id);
        self.registered.contains_key(&(default, member)).then_some(target)
    }

    fn board_name(&self, member: NodeId) -> Option<&str> {
        self.members.iter().find(|board| board.id == member).map(|board| board.name.as_str())
    }

    fn member_id(&self, name: &str) -> Option<NodeId> {
        self.members.iter().find(|board| board.name == name).map(|board| board.id)
    }
}

fn sort_key(entry: &Entry) -> (&str, bool, &str) {
    (&entry.board, !entry.id.is_default(), &entry.id.id)
}

fn offline_entry(id: &InstanceId, board: &str, registration: &Registration) -> Entry {
    let instance = Instance {
        healthy: false,
        error: format!("down, because {board} is offline or has stopped publishing it"),
        ..Instance::parse(&registration.value).unwrap_or_default()
    };

    Entry {
        id: id.clone(),
        board: board.into(),
        instance,
        is_offline: true,
        created: registration.created,
        modified: registration.modified,
    }
}

fn mark_unreachable(instance: &mut Instance, endpoint: Endpoint) {
    instance.healthy = false;
    instance.error = format!(
        "cannot connect to {}. This board is cut off from the cluster, so it probes services \
         directly",
        endpoint.address
    );

    // The published results are older than the probe.
    for check in &mut instance.checks {
        check.status = Status::Critical;
        check.output.clone_from(&instance.error);
    }
}
