//! The device registry. It combines the keys of all boards into one `DeviceState` per device.
//!
//! A board's *list* is the key `devices/<board>`, which has no lease. A device's *report* is its
//! key `info`, which expires when the board goes offline. Together they decide how a device
//! appears:
//!
//! - A listed device with a report is healthy, or failed with a reason.
//! - A listed device without a report is offline, with its last seen state.
//! - A device that is not listed, or whose board is not a member, was removed.
//! - Version 0.1 does not list its devices. If all reports of such a board are missing, the devices
//!   that were seen before are offline. If only some are missing, those devices were removed.
//!
//! Clients write commands to `set`, and the board acknowledges them in `reason`. A command is
//! pending until a report or `reason` has caught up with the revision of `set`. A *wire* is a rule
//! that lets an input switch an output.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{AlarmKind, Revision};

use super::{
    Action, BoardList, DeviceKind, DeviceName, DeviceState, Health, KeyPart, KeyRow, Label, Level,
    ListedDevice, ListedLine, PendingLevel, Report, UNKNOWN,
};

/// An in-memory registry of all boards and their devices.
#[derive(Clone, Debug, Default)]
pub struct DeviceRegistry {
    boards: BTreeMap<String, BoardEntry>,
    /// This server's board. Its devices are known even without the cluster.
    local_board: Option<String>,
    /// The names of the cluster's members, by ID in the format of `BoardList::member`. Empty if the
    /// members are unknown.
    members: BTreeMap<String, String>,
    /// This server has no quorum, so it receives no updates from other boards.
    is_cut_off: bool,
    /// The most severe alarm of the cluster.
    alarm: Option<AlarmKind>,
    changed: ChangeSet,
}

/// The devices and boards that have changed. It holds only names, so its size is bounded by the
/// number of devices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// Devices whose state may have changed.
    pub devices: BTreeSet<DeviceName>,
    /// Boards whose list of lines and devices has changed.
    pub boards: BTreeSet<String>,
}

impl ChangeSet {
    pub fn merge(&mut self, later: ChangeSet) {
        self.devices.extend(later.devices);
        self.boards.extend(later.boards);
    }

    pub fn is_empty(&self) -> bool {
        self.devices.is_empty() && self.boards.is_empty()
    }
}

#[derive(Clone, Debug, Default)]
struct BoardEntry {
    list: Option<BoardList>,
    /// The board had a list before `DeviceRegistry::reset`.
    had_list: bool,
    devices: BTreeMap<String, DeviceEntry>,
}

#[derive(Clone, Debug, Default)]
struct DeviceEntry {
    report: Option<Report>,
    /// The newest report. It is kept after its key has been deleted.
    last_report: Option<Report>,
    /// The revision and the value of the key `set`, if it holds a valid action.
    set: Option<(Revision, Action)>,
    /// The revision of the key `asked`, and the client that wrote `set` in that revision.
    asked: Option<(Revision, String)>,
    /// The revision of the key `reason`.
    reason: Revision,
    label: Option<Label>,
    wires: BTreeMap<String, String>,
    schedule: Option<String>,
}

/// What keeps a board from updating a report.
#[derive(derive_more::Display)]
enum Obstacle {
    #[display("the cluster has a CORRUPT alarm")]
    Corrupt,
    #[display("the store is full")]
    StoreFull,
}

impl BoardEntry {
    /// Returns the devices in the board's list. Version 0.1 does not list its devices.
    fn listed(&self) -> Option<&BTreeMap<String, ListedDevice>> {
        self.list.as_ref()?.devices.as_ref()
    }

    /// Finds a device's line in a list of version 0.1. Such a list names a device only as the user
    /// of a line.
    fn v0_1_device(&self, name: &str) -> Option<ListedDevice> {
        let (_, line) = self.list.as_ref()?.v0_1_devices().find(|(device, _)| *device == name)?;
        Some(ListedDevice {
            line: line.name.clone(),
            direction: line.direction.clone(),
            ..ListedDevice::default()
        })
    }

    /// Returns all devices that may exist on this board. `board` is the board's name.
    fn device_names(&self, board: &str) -> Vec<DeviceName> {
        let mut names: BTreeSet<&str> = self.devices.keys().map(String::as_str).collect();
        if let Some(listed) = self.listed() {
            names.extend(listed.keys().map(String::as_str));
        }

        if let Some(list) = &self.list {
            // A name of the maximum length may have been truncated.
            let v0_1_names = list.v0_1_devices().map(|(name, _)| name);
            names.extend(v0_1_names.filter(|name| name.len() < ListedLine::DEVICE_BYTES_MAX));
        }

        names.into_iter().map(|name| DeviceName::new(board, name)).collect()
    }

    /// Tells whether any device has a current report. A board without devices sends no reports.
    fn has_reports(&self) -> bool {
        self.devices.values().any(|device| device.current_report().is_some())
    }

    /// Tells whether a device of another board exists, even if that board is offline.
    fn has_device(&self, name: &str, device: &DeviceEntry) -> bool {
        if let Some(listed) = self.listed() {
            return listed.contains_key(name);
        }
        if self.v0_1_device(name).is_some() || device.current_report().is_some() {
            return true;
        }

        // If the list was deleted, a report that was seen earlier proves nothing.
        if self.had_list && self.list.is_none() {
            return false;
        }

        // If all reports of the board are missing, it is offline. If only this one is, the device
        // was removed.
        device.last_seen_report().is_some() && !self.has_reports()
    }

    /// Returns a device's state according to its newest report, or else to the board's list.
    fn last_known_state(&self, name: &str, device: &DeviceEntry) -> DeviceState {
        if let Some(report) = device.current_report().or(device.last_seen_report()) {
            return state_from_report(report);
        }

        match self.listed().and_then(|listed| listed.get(name)) {
            Some(listed) => DeviceState::from_listed(listed),
            None => DeviceState::from_listed(&self.v0_1_device(name).unwrap_or_default()),
        }
    }
}

impl DeviceRegistry {
    /// `local_board` is this server's board, if its reports are passed in directly through
    /// `set_local_reports`.
    pub fn new(local_board: Option<&str>) -> DeviceRegistry {
        DeviceRegistry { local_board: local_board.map(str::to_owned), ..DeviceRegistry::default() }
    }

    /// Clears everything that came from keys, before all keys are applied again. Keeps the last
    /// seen report of each device.
    pub fn reset(mut self) -> DeviceRegistry {
        for board in self.boards.values_mut() {
            board.had_list = board.list.is_some();
            board.list = None;
            for device in board.devices.values_mut() {
                *device = DeviceEntry {
                    last_report: device.last_report.take(),
                    ..DeviceEntry::default()
                };
            }
        }

        DeviceRegistry { is_cut_off: false, changed: ChangeSet::default(), ..self }
    }

    /// Applies the value of `devices/<board>`. `None`: the key was deleted.
    pub fn apply_list(&mut self, board: &str, list: Option<BoardList>) {
        let entry = self.boards.entry(board.to_owned()).or_default();
        if list.is_none() {
            // The board was renamed, or no longer has devices.
            for device in entry.devices.values_mut() {
                device.last_report = None;
            }
        }

        entry.list = list;
        self.changed.boards.insert(board.to_owned());
        self.mark_board_changed(board);
    }

    /// Applies a changed or deleted key.
    pub fn apply(&mut self, row: &KeyRow) {
        let value = row.live_value();
        if let Some((device, part)) = DeviceName::from_key(&row.key) {
            self.apply_key(&device, row.rev.main, part, value);
        } else if let Some(board) = BoardList::board_from_key(&row.key) {
            self.apply_list(board, value.and_then(BoardList::parse));
        }
    }

    /// Applies the value of one key of a device. `None`: the key was deleted.
    pub fn apply_key(
        &mut self,
        device: &DeviceName,
        revision: Revision,
        part: KeyPart,
        value: Option<&[u8]>,
    ) {
        // `info` includes the state. For this server's own board, `set_local_reports` is more
        // current than the keys.
        let is_local_report = part == KeyPart::Info && self.is_local(&device.board);
        if is_local_report || matches!(part, KeyPart::State | KeyPart::Press | KeyPart::Saved) {
            return;
        }

        let board = self.boards.entry(device.board.clone()).or_default();
        let had_reports = board.has_reports();
        let entry = board.devices.entry(device.name.clone()).or_default();
        entry.apply(revision, part, value);

        self.changed.devices.insert(device.clone());
        // A board that goes offline or comes back changes the state of all its devices.
        if had_reports != self.boards[&device.board].has_reports() {
            self.mark_board_changed(&device.board);
        }
    }

    /// Replaces the reports of all devices of this server's board.
    pub fn set_local_reports(&mut self, reports: BTreeMap<String, Report>) {
        let Some(board_name) = &self.local_board else { return };
        let board = self.boards.entry(board_name.clone()).or_default();
        for name in reports.keys() {
            board.devices.entry(name.clone()).or_default();
        }

        for (name, device) in &mut board.devices {
            let report = reports.get(name);
            if device.report.as_ref() != report {
                device.set_report(report.cloned());
                self.changed.devices.insert(DeviceName::new(board_name, name));
            }
        }
    }

    pub fn set_cut_off(&mut self, is_cut_off: bool) {
        if self.is_cut_off != is_cut_off {
            self.is_cut_off = is_cut_off;
            self.changed.devices.extend(self.device_names());
        }
    }

    pub fn set_alarm(&mut self, alarm: Option<AlarmKind>) {
        if self.alarm != alarm {
            self.alarm = alarm;
            self.changed.devices.extend(self.device_names());
        }
    }

    /// Returns what keeps another board from updating its report of this device, if anything.
    fn publishing_obstacle(&self, board: &BoardEntry, state: &DeviceState) -> Option<Obstacle> {
        match self.alarm? {
            AlarmKind::Corrupt => Some(Obstacle::Corrupt),
            AlarmKind::NoSpace => {
                let uses_reserve = board.list.as_ref().is_some_and(BoardList::reports_when_full);
                let is_published = uses_reserve && state.kind == DeviceKind::Output;
                // An unknown state cannot be out of date.
                if is_published || !state.is_known() { None } else { Some(Obstacle::StoreFull) }
            }
        }
    }

    /// Returns the safe level of an output. It is "off" unless the board lists another level.
    pub fn safe_level(&self, name: &DeviceName) -> Level {
        let listed = self.boards.get(&name.board).and_then(|board| board.listed()?.get(&name.name));
        listed.and_then(|listed| Level::parse(&listed.safe)).unwrap_or(Level::OFF)
    }

    /// Sets the cluster's members. Other boards are hidden, because a removed board leaves its keys
    /// behind.
    pub fn set_members(&mut self, members: BTreeMap<String, String>) {
        if self.members != members {
            self.members = members;
            self.changed.devices.extend(self.device_names());
            self.changed.boards.extend(self.boards.keys().cloned());
        }
    }

    /// Tells whether a board belongs to the cluster: by the member ID in its list, or else by its
    /// name. While the members are unknown, every board does.
    fn is_member(&self, name: &str, board: &BoardEntry) -> bool {
        if self.members.is_empty() {
            return true;
        }

        match &board.list {
            Some(list) if !list.member.is_empty() => self.members.contains_key(&list.member),
            // Version 0.1 does not write its member ID. A member that has just started may not have
            // published its name yet, so it could be this board.
            _ => self.members.values().any(|member| member == name || member.is_empty()),
        }
    }

    fn mark_board_changed(&mut self, board: &str) {
        self.changed.devices.extend(self.boards[board].device_names(board));
    }

    /// Returns all devices that may exist.
    fn device_names(&self) -> Vec<DeviceName> {
        self.boards.iter().flat_map(|(board, entry)| entry.device_names(board)).collect()
    }

    /// What has changed since the last call.
    pub fn take_changed(&mut self) -> ChangeSet {
        std::mem::take(&mut self.changed)
    }

    /// All boards that have published something, with their lists.
    pub fn boards(&self) -> impl Iterator<Item = (&str, Option<&BoardList>)> {
        self.boards
            .iter()
            .filter(|(name, board)| self.is_member(name, board))
            .filter(|(name, board)| board.list.is_some() || self.is_online(name))
            .map(|(name, board)| (name.as_str(), board.list.as_ref()))
    }

    /// Returns all wires as pairs of output and input, whether those devices exist or not.
    pub fn wires(&self) -> impl Iterator<Item = (DeviceName, DeviceName)> {
        self.boards.iter().flat_map(|(board, entry)| {
            entry.devices.iter().flat_map(move |(name, device)| {
                let inputs = device.wires.keys().filter_map(|input| DeviceName::parse(input));
                inputs.map(move |input| (DeviceName::new(board, name), input))
            })
        })
    }

    /// Tells whether the board writes `reason` for each command that it has seen, and restores its
    /// level after a command has ended. Version 0.1 does neither.
    pub fn acknowledges(&self, board: &str) -> bool {
        self.is_local(board) || self.boards.get(board).is_some_and(|board| board.listed().is_some())
    }

    /// Tells whether the board runs a version with [`BoardList::PROTOCOL`].
    pub fn claims_commands(&self, board: &str) -> bool {
        let list = self.boards.get(board).and_then(|board| board.list.as_ref());
        self.is_local(board) || list.is_some_and(BoardList::claims_commands)
    }

    /// Tells whether this is the server's own board, whose devices are always known.
    pub fn is_local(&self, board: &str) -> bool {
        self.local_board.as_deref() == Some(board)
    }

    /// Tells whether the board is known to be online. Another board without devices sends no
    /// reports, so it never is.
    pub fn is_online(&self, board: &str) -> bool {
        if self.is_local(board) {
            return true;
        }
        !self.is_cut_off && self.boards.get(board).is_some_and(BoardEntry::has_reports)
    }

    pub fn devices(&self) -> impl Iterator<Item = (DeviceName, DeviceState)> {
        self.device_names()
            .into_iter()
            .filter_map(|name| self.state(&name).map(|state| (name, state)))
    }

    /// Returns `None` if the device does not exist or was removed.
    pub fn state(&self, name: &DeviceName) -> Option<DeviceState> {
        let board = self.boards.get(&name.board)?;
        if !self.is_member(&name.board, board) {
            return None;
        }

        let empty = DeviceEntry::default();
        let device = board.devices.get(&name.name).unwrap_or(&empty);
        let is_local = self.is_local(&name.board);
        let has_report = device.current_report().is_some();
        let exists = if is_local { has_report } else { board.has_device(&name.name, device) };
        if !exists {
            return None;
        }

        let mut state = board.last_known_state(&name.name, device);
        state.label = device.label.clone();
        state.wires = device.wires.clone();
        state.schedule = device.schedule.clone();

        if !is_local && let Some(reason) = self.stale_reason(&name.board, has_report, &state) {
            state.health = Health::Away;
            state.reason = reason;
            state.progress.clear();
        }

        if let Some((level, by)) = device.pending_command(self.acknowledges(&name.board)) {
            let why = match state.health {
                Health::Away => state.reason.clone(),
                _ => format!("{} has not responded yet", name.board),
            };
            state.wanted = Some(PendingLevel { level: level.to_string(), by, why, waits: true });
        }
        Some(state)
    }

    /// Explains why the state of another board's device may be out of date. `None`: it is current.
    fn stale_reason(&self, board: &str, has_report: bool, state: &DeviceState) -> Option<String> {
        if self.is_cut_off {
            return Some("this server is cut off from the cluster".into());
        }

        if !has_report {
            let alternative =
                if self.alarm.is_some() { ", or cannot publish during the alarm" } else { "" };
            return Some(format!("{board} is offline{alternative}"));
        }

        let obstacle = self.publishing_obstacle(&self.boards[board], state)?;
        Some(format!("{board} cannot publish changes while {obstacle}"))
    }
}

impl DeviceEntry {
    /// Applies the value of one key. `None`: the key was deleted.
    fn apply(&mut self, revision: Revision, part: KeyPart, value: Option<&[u8]>) {
        let text = value.map(String::from_utf8_lossy);
        match part {
            KeyPart::Info => self.set_report(value.and_then(Report::parse)),
            KeyPart::Set => {
                let action = text.and_then(|text| Action::parse(&text).ok());
                self.set = action.map(|action| (revision, action));
            }
            KeyPart::Asked => self.asked = text.map(|text| (revision, text.into())),
            KeyPart::Reason => self.reason = revision,
            KeyPart::Label => self.label = text.as_deref().and_then(Label::parse),
            KeyPart::Schedule => self.schedule = text.map(String::from),
            KeyPart::Wire(input) => {
                if let Some(text) = text {
                    self.wires.insert(input.to_string(), text.into());
                } else {
                    self.wires.remove(&input.to_string());
                }
            }
            KeyPart::State | KeyPart::Press | KeyPart::Saved => {}
        }
    }

    /// Returns the report, unless it only carries the error about an unknown device name.
    fn current_report(&self) -> Option<&Report> {
        self.report.as_ref().filter(|report| report.device.exists())
    }

    /// Like `current_report`, but the report may have expired.
    fn last_seen_report(&self) -> Option<&Report> {
        self.last_report.as_ref().filter(|report| report.device.exists())
    }

    fn set_report(&mut self, report: Option<Report>) {
        if report.is_some() {
            self.last_report.clone_from(&report);
        }
        self.report = report;
    }

    /// Returns the command that the board has not processed yet, and its client. `acknowledges`
    /// says whether the board writes `reason` for each command.
    fn pending_command(&self, acknowledges: bool) -> Option<(Action, String)> {
        let (revision, action) = self.set?;
        if self.reason >= revision {
            return None;
        }

        let is_pending = match &self.last_report {
            Some(report) => Revision(i64::try_from(report.set).unwrap_or(i64::MAX)) < revision,
            // Without reports or acknowledgements, nothing shows that the command is still waiting.
            None => acknowledges,
        };
        if !is_pending {
            return None;
        }

        let client = match &self.asked {
            Some((asked_revision, client)) if *asked_revision == revision => client.clone(),
            _ => String::new(),
        };
        Some((action, client))
    }
}

fn state_from_report(report: &Report) -> DeviceState {
    // An error takes precedence over the other explanations.
    let has_error = !report.error.is_empty();
    let reason = if has_error { &report.error } else { &report.note };
    let why = if has_error { &report.error } else { &report.why };

    let wanted = if report.wanted.is_empty() {
        None
    } else {
        Some(PendingLevel {
            level: report.wanted.clone(),
            why: why.clone(),
            ..PendingLevel::default()
        })
    };

    DeviceState {
        throttled: report.throttled,
        state: report.state.clone(),
        health: if report.state == UNKNOWN { Health::Failed } else { Health::Healthy },
        reason: reason.clone(),
        wanted,
        since: report.since.clone(),
        by: report.by.clone(),
        progress: report.progress.clone(),
        ..DeviceState::from_listed(&report.device)
    }
}

impl DeviceState {
    /// Returns the state of a device of which only the configuration is known.
    pub fn from_listed(listed: &ListedDevice) -> DeviceState {
        DeviceState {
            kind: listed.device_kind(),
            dims: listed.dims,
            momentary: listed.momentary,
            counter: listed.counter,
            class: listed.class.clone(),
            line: listed.line.clone(),
            unit: listed.unit.clone(),
            state: UNKNOWN.to_owned(),
            ..DeviceState::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lamp() -> DeviceName {
        DeviceName::new("kitchen", "lamp")
    }

    fn report(state: &str, set: u64) -> Vec<u8> {
        format!(r#"{{"state":"{state}","direction":"output","line":"GPIO17","set":{set}}}"#)
            .into_bytes()
    }

    fn list(devices: &[&str]) -> Option<BoardList> {
        let listed = ListedDevice {
            line: "GPIO17".into(),
            direction: "output".into(),
            ..ListedDevice::default()
        };
        let devices = devices.iter().map(|name| ((*name).to_owned(), listed.clone())).collect();
        Some(BoardList { devices: Some(devices), ..BoardList::default() })
    }

    /// Formats the health, the state and the pending command.
    fn summary(registry: &DeviceRegistry, name: &DeviceName) -> String {
        let Some(state) = registry.state(name) else { return "none".into() };
        let waits = match state.wanted {
            Some(wanted) => format!(", {} waits by {}", wanted.level, wanted.by),
            None => String::new(),
        };
        format!("{:?} {}{waits}", state.health, state.state)
    }

    #[test]
    fn distinguishes_offline_boards_from_removed_devices() {
        let mut registry = DeviceRegistry::new(None);
        registry.apply_list("kitchen", list(&["lamp", "fan"]));
        assert_eq!(summary(&registry, &lamp()), "Away unknown", "this server has not seen it");

        registry.apply_key(&lamp(), Revision(5), KeyPart::Info, Some(&report("on", 0)));
        assert_eq!(summary(&registry, &lamp()), "Healthy on");

        registry.apply_key(&lamp(), Revision(6), KeyPart::Info, None);
        assert_eq!(summary(&registry, &lamp()), "Away on", "what was seen last");

        registry.take_changed();
        registry.apply_list("kitchen", list(&["fan"]));
        assert_eq!(summary(&registry, &lamp()), "none");
        assert!(registry.take_changed().devices.contains(&lamp()));
    }

    /// When a board's lease expires, all of its reports disappear together. When a device is
    /// removed, only its report does.
    #[test]
    fn infers_the_devices_of_v0_1_boards_from_their_reports() {
        let fan = DeviceName::new("kitchen", "fan");
        let mut registry = DeviceRegistry::new(None);
        registry.apply_list("kitchen", Some(BoardList::default()));
        for name in [&lamp(), &fan] {
            registry.apply_key(name, Revision(5), KeyPart::Info, Some(&report("on", 0)));
        }

        registry.apply_key(&lamp(), Revision(6), KeyPart::Info, None);
        assert_eq!([summary(&registry, &lamp()), summary(&registry, &fan)], ["none", "Healthy on"]);

        registry.take_changed();
        registry.apply_key(&fan, Revision(6), KeyPart::Info, None);
        assert_eq!([summary(&registry, &lamp()), summary(&registry, &fan)], ["Away on", "Away on"]);
        assert_eq!(registry.take_changed().devices.len(), 2);

        // Only their reports show whether they have seen a command.
        registry.apply_key(&lamp(), Revision(7), KeyPart::Set, Some(b"off"));
        assert_eq!(summary(&registry, &lamp()), "Away on, off waits by ");
    }

    #[test]
    fn infers_the_devices_of_offline_v0_1_boards_from_their_lines() {
        let mut registry = DeviceRegistry::new(None);
        let line = |user: &str| ListedLine {
            name: "GPIO17".into(),
            direction: "output".into(),
            consumer: user.into(),
            ..Default::default()
        };
        let list = |user: &str| Some(BoardList { lines: vec![line(user)], ..BoardList::default() });

        registry.apply_list("kitchen", list("solder lamp"));
        assert_eq!(summary(&registry, &lamp()), "Away unknown");
        assert_eq!(
            registry.devices().map(|(name, state)| (name, state.line)).collect::<Vec<_>>(),
            [(lamp(), "GPIO17".into())]
        );

        registry.apply_list("kitchen", list("another program"));
        assert_eq!(summary(&registry, &lamp()), "none");
    }

    #[test]
    fn a_board_that_was_removed_from_the_cluster_has_no_devices() {
        let fan = DeviceName::new("attic", "fan");
        let mut registry = DeviceRegistry::new(None);
        let new = list(&["lamp"]).map(|list| BoardList { member: "7".into(), ..list });
        registry.apply_list("kitchen", new);
        registry.apply_key(&fan, Revision(5), KeyPart::Info, Some(&report("on", 0)));
        registry.apply_key(&fan, Revision(6), KeyPart::Info, None);
        let members = |all: &[(&str, &str)]| {
            all.iter()
                .map(|(id, name)| ((*id).to_owned(), (*name).to_owned()))
                .collect::<BTreeMap<_, _>>()
        };

        registry.set_members(members(&[("7", "kitchen"), ("8", "attic")]));
        assert_eq!(
            [summary(&registry, &lamp()), summary(&registry, &fan)],
            ["Away unknown", "Away on"]
        );

        registry.take_changed();
        registry.set_members(members(&[("9", "kitchen")]));
        assert_eq!([summary(&registry, &lamp()), summary(&registry, &fan)], ["none", "none"]);
        assert_eq!(registry.take_changed().devices.len(), 2);
        assert_eq!(registry.boards().count(), 0);
    }

    #[test]
    fn a_command_waits_until_its_board_has_seen_it() {
        let mut registry = DeviceRegistry::new(None);
        registry.apply_list("kitchen", list(&["lamp"]));

        registry.apply_key(&lamp(), Revision(5), KeyPart::Asked, Some(b"phone"));
        registry.apply_key(&lamp(), Revision(5), KeyPart::Set, Some(b"on"));
        assert_eq!(summary(&registry, &lamp()), "Away unknown, on waits by phone");

        registry.apply_key(&lamp(), Revision(6), KeyPart::Info, Some(&report("off", 4)));
        assert_eq!(summary(&registry, &lamp()), "Healthy off, on waits by phone");

        registry.apply_key(&lamp(), Revision(7), KeyPart::Reason, Some(b"phone"));
        registry.apply_key(&lamp(), Revision(7), KeyPart::Info, Some(&report("on", 5)));
        registry.apply_key(&lamp(), Revision(8), KeyPart::Info, None);
        assert_eq!(summary(&registry, &lamp()), "Away on");

        // A server that starts now derives the same state from the keys.
        let mut registry = DeviceRegistry::new(None);
        registry.apply_list("kitchen", list(&["lamp"]));
        registry.apply_key(&lamp(), Revision(5), KeyPart::Set, Some(b"on"));
        registry.apply_key(&lamp(), Revision(7), KeyPart::Reason, Some(b"phone"));
        assert_eq!(summary(&registry, &lamp()), "Away unknown");
    }

    #[test]
    fn a_server_that_is_cut_off_knows_only_its_own_board() {
        let mut registry = DeviceRegistry::new(Some("hall"));
        registry.apply_list("kitchen", list(&["lamp"]));
        registry.apply_key(&lamp(), Revision(5), KeyPart::Info, Some(&report("on", 0)));
        let bell = DeviceName::new("hall", "bell");
        registry.apply_key(&bell, Revision(5), KeyPart::Info, Some(&report("on", 0)));
        let own = Report::parse(&report("off", 0)).expect("a report");
        registry.set_local_reports([("bell".to_owned(), own)].into());

        assert_eq!(
            [summary(&registry, &lamp()), summary(&registry, &bell)],
            ["Healthy on", "Healthy off"]
        );

        registry.take_changed();
        registry.set_cut_off(true);
        assert_eq!(
            [summary(&registry, &lamp()), summary(&registry, &bell)],
            ["Away on", "Healthy off"]
        );
        assert!(registry.take_changed().devices.contains(&lamp()));
        assert!(!registry.is_online("kitchen") && registry.is_online("hall"));

        registry.set_local_reports(BTreeMap::new());
        assert_eq!(summary(&registry, &bell), "none");
    }

    #[test]
    fn recognizes_sensors_by_kind_or_path() {
        let mut registry = DeviceRegistry::new(None);
        for (name, kind, line, state, expected) in [
            ("marked", "sensor", "/bin/count", "1", DeviceKind::Sensor),
            ("unmarked", "", "/sys/w1/28-0/temperature", "0", DeviceKind::Sensor),
            ("button", "", "GPIO5", "on", DeviceKind::Input),
        ] {
            let name = DeviceName::new("kitchen", name);
            let report = format!(r#"{{"state":"{state}","kind":"{kind}","line":"{line}"}}"#);
            registry.apply_key(&name, Revision(5), KeyPart::Info, Some(report.as_bytes()));

            assert_eq!(registry.state(&name).map(|state| state.kind), Some(expected), "{line}");
        }
    }
}
