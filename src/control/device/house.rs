//! The device registry. It combines the keys of all boards into one `State` per device.
//!
//! | the board's list | the device's report | the device is |
//! |---|---|---|
//! | includes the device | present | healthy, or failed with a reason |
//! | includes the device | missing | offline, with its last seen state |
//! | does not include it | | removed |
//! | is from version 0.1 | missing, like all reports of the board | offline, if it was seen before |
//! | is from version 0.1 | missing, but the board has other reports | removed |
//! | is from a board that is not a member | | removed |
//!
//! A command is pending until a report or the key `reason` has caught up with the revision of `set`.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::Revision;
use solder_core::store::RevRecord;

use super::{
    Action, BoardList, DeviceName, Health, Kind, Label, Listed, Part, Report, State, UNKNOWN, Wanted,
};

/// An in-memory registry of all boards and their devices.
#[derive(Clone, Debug, Default)]
pub struct House {
    boards: BTreeMap<String, Board>,
    /// This server's board. Its devices are known even without the cluster.
    own: Option<String>,
    /// The names of the cluster's members, by ID in the format of `BoardList::member`. Empty if the members are
    /// unknown.
    members: BTreeMap<String, String>,
    /// This server has no quorum, so it receives no updates from other boards.
    is_cut_off: bool,
    changed: Changed,
}

/// The devices and boards that have changed. It holds only names, so its size is bounded by the number of devices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// Devices whose state may have changed.
    pub devices: BTreeSet<DeviceName>,
    /// Boards whose list of lines and devices has changed.
    pub boards: BTreeSet<String>,
}

impl Changed {
    pub fn add(&mut self, later: Changed) {
        self.devices.extend(later.devices);
        self.boards.extend(later.boards);
    }

    pub fn is_empty(&self) -> bool {
        self.devices.is_empty() && self.boards.is_empty()
    }
}

#[derive(Clone, Debug, Default)]
struct Board {
    list: Option<BoardList>,
    /// The board had a list before `House::begin_anew`.
    had_list: bool,
    devices: BTreeMap<String, Device>,
}

#[derive(Clone, Debug, Default)]
struct Device {
    report: Option<Report>,
    /// The newest report. It is kept after its key has been deleted.
    last: Option<Report>,
    set: Option<(Revision, String)>,
    /// The revision of the key `asked`, and the client that wrote `set` in that revision.
    asked: Option<(Revision, String)>,
    reason: Revision,
    label: Option<Label>,
    wires: BTreeMap<String, String>,
    schedule: Option<String>,
}

impl Board {
    /// Returns the devices in the board's list. Version 0.1 does not list its devices.
    fn listed(&self) -> Option<&BTreeMap<String, Listed>> {
        self.list.as_ref()?.devices.as_ref()
    }

    /// Finds a device's line in a list of version 0.1. Such a list names a device only as the user of a line.
    fn line_of(&self, name: &str) -> Option<Listed> {
        let (_, line) = self.list.as_ref()?.v0_1_devices().find(|(device, _)| *device == name)?;
        Some(Listed { line: line.name.clone(), direction: line.direction.clone(), ..Listed::default() })
    }

    /// Returns all devices that may exist on this board. `board` is the board's name.
    fn names(&self, board: &str) -> Vec<DeviceName> {
        let listed = self.listed().into_iter().flat_map(BTreeMap::keys).map(String::as_str);
        let of_lines = self.list.iter().flat_map(BoardList::v0_1_devices).map(|(name, _)| name);
        let known = self.devices.keys().map(String::as_str);
        let of_lines = of_lines.filter(|name| name.len() < super::ListedLine::DEVICE_BYTES_MAX);
        let names: BTreeSet<&str> = known.chain(listed).chain(of_lines).collect();
        names.into_iter().map(|name| DeviceName::new(board, name)).collect()
    }

    /// Tells whether any device has a current report. A board without devices sends no reports.
    fn has_reports(&self) -> bool {
        let mut reports = self.devices.values().filter_map(|device| device.report.as_ref());
        reports.any(|report| !report.device.line.is_empty())
    }
}

impl House {
    /// `own` is this server's board, if its reports are passed in directly through `own_reports`.
    pub fn new(own: Option<&str>) -> House {
        House { own: own.map(str::to_owned), ..House::default() }
    }

    /// Clears everything that came from keys, before all keys are applied again. Keeps the last seen report of each
    /// device.
    pub fn begin_anew(mut self) -> House {
        for board in self.boards.values_mut() {
            board.had_list = board.list.take().is_some();
            for device in board.devices.values_mut() {
                *device = Device { last: device.last.take(), ..Device::default() };
            }
        }
        House { is_cut_off: false, changed: Changed::default(), ..self }
    }

    /// Applies the value of `devices/<board>`. `None`: the key was deleted.
    pub fn hear_list(&mut self, board: &str, list: Option<BoardList>) {
        let known = self.boards.entry(board.to_owned()).or_default();
        if list.is_none() {
            // The board was renamed, or no longer has devices.
            known.devices.values_mut().for_each(|device| device.last = None);
        }
        known.list = list;
        self.changed.boards.insert(board.to_owned());
        self.touch(board);
    }

    /// Applies a changed or deleted key.
    pub fn apply(&mut self, row: &RevRecord) {
        let value = (!row.tombstone).then_some(&row.value[..]);
        if let Some((device, part)) = DeviceName::of_key(&row.key) {
            self.hear(&device, row.rev.main, part, value);
        } else if let Some(board) = BoardList::board_of(&row.key) {
            self.hear_list(board, value.and_then(BoardList::parse));
        }
    }

    /// Applies the value of one key of a device. `None`: the key was deleted.
    pub fn hear(&mut self, device: &DeviceName, revision: Revision, part: Part, value: Option<&[u8]>) {
        // `info` includes the state. For this server's own board, `own_reports` is more current than the keys.
        let is_own_report = part == Part::Info && self.is_own(&device.board);
        if is_own_report || matches!(part, Part::State | Part::Press | Part::Saved) {
            return;
        }
        let board = self.boards.entry(device.board.clone()).or_default();
        let had_reports = board.has_reports();
        let known = board.devices.entry(device.name.clone()).or_default();
        match (part, value.map(String::from_utf8_lossy)) {
            (Part::Info, _) => known.see(value.and_then(Report::parse)),
            (Part::Set, text) => known.set = text.map(|text| (revision, text.into())),
            (Part::Asked, text) => known.asked = text.map(|text| (revision, text.into())),
            (Part::Label, text) => known.label = text.as_deref().and_then(Label::parse),
            (Part::Schedule, text) => known.schedule = text.map(String::from),
            (Part::Wire(input), Some(text)) => drop(known.wires.insert(input.to_string(), text.into())),
            (Part::Wire(input), None) => drop(known.wires.remove(&input.to_string())),
            _ => known.reason = revision,
        }
        self.changed.devices.insert(device.clone());
        if had_reports != self.boards[&device.board].has_reports() {
            self.touch(&device.board);
        }
    }

    /// Replaces the reports of all devices of this server's board.
    pub fn own_reports(&mut self, reports: BTreeMap<String, Report>) {
        let Some(own) = self.own.clone() else { return };
        let board = self.boards.entry(own.clone()).or_default();
        for name in reports.keys() {
            board.devices.entry(name.clone()).or_default();
        }
        for (name, device) in &mut board.devices {
            let report = reports.get(name);
            if device.report.as_ref() != report {
                device.see(report.cloned());
                self.changed.devices.insert(DeviceName::new(&own, name));
            }
        }
    }

    pub fn cut_off(&mut self, is_cut_off: bool) {
        if self.is_cut_off != is_cut_off {
            self.is_cut_off = is_cut_off;
            self.changed.devices.extend(self.names());
        }
    }

    /// Sets the cluster's members. Other boards are hidden, because a removed board leaves its keys behind.
    pub fn set_members(&mut self, members: BTreeMap<String, String>) {
        if self.members != members {
            self.members = members;
            self.changed.devices.extend(self.names());
            self.changed.boards.extend(self.boards.keys().cloned());
        }
    }

    fn is_member(&self, name: &str, board: &Board) -> bool {
        let id = board.list.as_ref().map_or("", |list| &list.member);
        // A member publishes its name soon after its start.
        let is_named = || self.members.values().any(|member| member == name || member.is_empty());
        // Version 0.1 does not write its member ID.
        self.members.is_empty() || if id.is_empty() { is_named() } else { self.members.contains_key(id) }
    }

    fn touch(&mut self, board: &str) {
        self.changed.devices.extend(self.boards[board].names(board));
    }

    /// Returns all devices that may exist.
    fn names(&self) -> Vec<DeviceName> {
        self.boards.iter().flat_map(|(board, known)| known.names(board)).collect()
    }

    /// What has changed since the last call.
    pub fn take_changed(&mut self) -> Changed {
        std::mem::take(&mut self.changed)
    }

    /// All boards that have published something, with their lists.
    pub fn boards(&self) -> impl Iterator<Item = (&str, Option<&BoardList>)> {
        let boards = self.boards.iter().filter(|(name, board)| self.is_member(name, board));
        let boards = boards.map(|(name, board)| (name.as_str(), board.list.as_ref()));
        boards.filter(|(name, list)| list.is_some() || self.is_there(name))
    }

    /// Returns all wires as pairs of output and input, whether those devices exist or not.
    pub fn wires(&self) -> impl Iterator<Item = (DeviceName, DeviceName)> {
        self.boards.iter().flat_map(|(board, known)| {
            known.devices.iter().flat_map(move |(name, device)| {
                let inputs = device.wires.keys().filter_map(|input| DeviceName::exact(input));
                inputs.map(move |input| (DeviceName::new(board, name), input))
            })
        })
    }

    /// Tells whether the board writes `reason` for each command that it has seen, and restores its level after a
    /// command has ended. Version 0.1 does neither.
    pub fn acknowledges(&self, board: &str) -> bool {
        self.is_own(board) || self.boards.get(board).is_some_and(|board| board.listed().is_some())
    }

    /// Tells whether the board runs a version with [`BoardList::PROTOCOL`].
    pub fn claims_commands(&self, board: &str) -> bool {
        let list = self.boards.get(board).and_then(|board| board.list.as_ref());
        self.is_own(board) || list.is_some_and(BoardList::claims_commands)
    }

    /// Tells whether this is the server's own board, whose devices are always known.
    pub fn is_own(&self, board: &str) -> bool {
        self.own.as_deref() == Some(board)
    }

    /// Tells whether the board is known to be online. Another board without devices sends no reports, so it never is.
    pub fn is_there(&self, board: &str) -> bool {
        self.is_own(board) || !self.is_cut_off && self.boards.get(board).is_some_and(Board::has_reports)
    }

    pub fn devices(&self) -> impl Iterator<Item = (DeviceName, State)> {
        self.names().into_iter().filter_map(|name| self.state(&name).map(|state| (name, state)))
    }

    /// Returns `None` if the device does not exist or was removed.
    pub fn state(&self, name: &DeviceName) -> Option<State> {
        let board = self.boards.get(&name.board).filter(|board| self.is_member(&name.board, board))?;
        let is_own = self.is_own(&name.board);
        let nothing = Device::default();
        let device = board.devices.get(&name.name).unwrap_or(&nothing);
        let report = device.report.as_ref().filter(|report| !report.device.line.is_empty());
        let last = device.last.as_ref().filter(|report| !report.device.line.is_empty());
        let listed = board.listed().map(|listed| listed.get(&name.name));
        let of_line = board.line_of(&name.name);
        let is_there = match listed {
            _ if is_own => report.is_some(),
            Some(listed) => listed.is_some(),
            None if of_line.is_some() => true,
            None if board.had_list && board.list.is_none() => report.is_some(),
            None => report.is_some() || last.is_some() && !board.has_reports(),
        };
        if !is_there {
            return None;
        }
        let mut state = match (report.or(last), listed.flatten()) {
            (Some(report), _) => of_report(report),
            (None, listed) => State::of_list(&listed.cloned().or(of_line).unwrap_or_default()),
        };
        if !is_own && self.is_cut_off {
            (state.health, state.reason) = (Health::Away, "this server is cut off from the cluster".into());
        } else if !is_own && report.is_none() {
            (state.health, state.reason) = (Health::Away, format!("{} is away", name.board));
        }
        state.label = device.label.clone();
        (state.wires, state.schedule) = (device.wires.clone(), device.schedule.clone());
        state.progress.retain(|_, _| state.health != Health::Away);
        if let Some((level, by)) = device.waiting(listed.is_some() || is_own) {
            let why = match state.health {
                Health::Away => state.reason.clone(),
                _ => format!("{} has not answered yet", name.board),
            };
            state.wanted = Some(Wanted { level: level.to_string(), by, why, waits: true });
        }
        Some(state)
    }
}

impl Device {
    fn see(&mut self, report: Option<Report>) {
        if report.is_some() {
            self.last.clone_from(&report);
        }
        self.report = report;
    }

    /// Returns the command that the board has not processed yet, and its client. `acknowledges` says whether the board
    /// writes `reason` for each command.
    fn waiting(&self, acknowledges: bool) -> Option<(Action, String)> {
        let (revision, value) = self.set.as_ref()?;
        let seen = self.last.as_ref().map(|report| Revision(i64::try_from(report.set).unwrap_or(i64::MAX)));
        let is_seen = seen.is_some_and(|seen| seen >= *revision) || self.reason >= *revision;
        let is_clear = acknowledges || seen.is_some();
        let level = Action::parse(value).ok().filter(|_| is_clear && !is_seen)?;
        let by = self.asked.as_ref().filter(|(at, _)| at == revision).map(|(_, by)| by.clone());
        Some((level, by.unwrap_or_default()))
    }
}

fn of_report(report: &Report) -> State {
    let error_or = |other: &String| if report.error.is_empty() { other } else { &report.error }.clone();
    let wanted = Wanted { level: report.wanted.clone(), why: error_or(&report.why), ..Wanted::default() };
    State {
        throttled: report.throttled,
        state: report.state.clone(),
        health: if report.state == UNKNOWN { Health::Failed } else { Health::Healthy },
        reason: error_or(&report.note),
        wanted: (!report.wanted.is_empty()).then_some(wanted),
        since: report.since.clone(),
        by: report.by.clone(),
        progress: report.progress.clone(),
        ..State::of_list(&report.device)
    }
}

impl State {
    /// Returns the state of a device of which only the configuration is known.
    pub fn of_list(listed: &Listed) -> State {
        let Listed { unit, direction, kind, dims, momentary, counter, class, line } = listed.clone();
        // Version 0.1 does not mark sensors. Only sensors have a file or a program in place of a line.
        let input = if kind == "sensor" || line.starts_with('/') { Kind::Sensor } else { Kind::Input };
        let kind = if direction == "output" { Kind::Output } else { input };
        let state = UNKNOWN.to_owned();
        State { kind, dims, momentary, counter, class, line, unit, state, ..State::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lamp() -> DeviceName {
        DeviceName::new("kitchen", "lamp")
    }

    fn report(state: &str, set: u64) -> Vec<u8> {
        format!(r#"{{"state":"{state}","direction":"output","line":"GPIO17","set":{set}}}"#).into_bytes()
    }

    fn list(devices: &[&str]) -> Option<BoardList> {
        let listed = Listed { line: "GPIO17".into(), direction: "output".into(), ..Listed::default() };
        let devices = devices.iter().map(|name| ((*name).to_owned(), listed.clone())).collect();
        Some(BoardList { devices: Some(devices), ..BoardList::default() })
    }

    /// Formats the health, the state and the pending command.
    fn seen(house: &House, name: &DeviceName) -> String {
        let Some(state) = house.state(name) else { return "none".into() };
        let waits =
            state.wanted.map_or(String::new(), |wanted| format!(", {} waits by {}", wanted.level, wanted.by));
        format!("{:?} {}{waits}", state.health, state.state)
    }

    #[test]
    fn a_lost_board_is_away_and_a_removed_device_is_gone() {
        let mut house = House::new(None);
        house.hear_list("kitchen", list(&["lamp", "fan"]));
        assert_eq!(seen(&house, &lamp()), "Away unknown", "this server has not seen it");
        house.hear(&lamp(), Revision(5), Part::Info, Some(&report("on", 0)));
        assert_eq!(seen(&house, &lamp()), "Healthy on");
        house.hear(&lamp(), Revision(6), Part::Info, None);
        assert_eq!(seen(&house, &lamp()), "Away on", "what was seen last");
        house.take_changed();
        house.hear_list("kitchen", list(&["fan"]));
        assert_eq!(seen(&house, &lamp()), "none");
        assert!(house.take_changed().devices.contains(&lamp()));
    }

    /// When a board's lease expires, all of its reports disappear together. When a device is removed, only its report
    /// does.
    #[test]
    fn boards_of_released_builds() {
        let fan = DeviceName::new("kitchen", "fan");
        let mut house = House::new(None);
        house.hear_list("kitchen", Some(BoardList::default()));
        for name in [&lamp(), &fan] {
            house.hear(name, Revision(5), Part::Info, Some(&report("on", 0)));
        }
        house.hear(&lamp(), Revision(6), Part::Info, None);
        assert_eq!([seen(&house, &lamp()), seen(&house, &fan)], ["none", "Healthy on"]);
        house.take_changed();
        house.hear(&fan, Revision(6), Part::Info, None);
        assert_eq!([seen(&house, &lamp()), seen(&house, &fan)], ["Away on", "Away on"]);
        assert_eq!(house.take_changed().devices.len(), 2);
        // Only their reports show whether they have seen a command.
        house.hear(&lamp(), Revision(7), Part::Set, Some(b"off"));
        assert_eq!(seen(&house, &lamp()), "Away on, off waits by ");
    }

    #[test]
    fn boards_of_released_builds_that_were_never_seen() {
        let mut house = House::new(None);
        let line = |user: &str| super::super::ListedLine {
            name: "GPIO17".into(),
            direction: "output".into(),
            user: user.into(),
            ..Default::default()
        };
        let list = |user: &str| Some(BoardList { lines: vec![line(user)], ..BoardList::default() });
        house.hear_list("kitchen", list("solder lamp"));
        assert_eq!(seen(&house, &lamp()), "Away unknown");
        assert_eq!(
            house.devices().map(|(name, state)| (name, state.line)).collect::<Vec<_>>(),
            [(lamp(), "GPIO17".into())]
        );
        house.hear_list("kitchen", list("another program"));
        assert_eq!(seen(&house, &lamp()), "none");
    }

    #[test]
    fn a_board_that_was_removed_from_the_cluster_has_no_devices() {
        let fan = DeviceName::new("attic", "fan");
        let mut house = House::new(None);
        let new = list(&["lamp"]).map(|list| BoardList { member: "7".into(), ..list });
        house.hear_list("kitchen", new);
        house.hear(&fan, Revision(5), Part::Info, Some(&report("on", 0)));
        house.hear(&fan, Revision(6), Part::Info, None);
        let members = |all: &[(&str, &str)]| {
            all.iter().map(|(id, name)| ((*id).to_owned(), (*name).to_owned())).collect::<BTreeMap<_, _>>()
        };
        house.set_members(members(&[("7", "kitchen"), ("8", "attic")]));
        assert_eq!([seen(&house, &lamp()), seen(&house, &fan)], ["Away unknown", "Away on"]);
        house.take_changed();
        house.set_members(members(&[("9", "kitchen")]));
        assert_eq!([seen(&house, &lamp()), seen(&house, &fan)], ["none", "none"]);
        assert_eq!(house.take_changed().devices.len(), 2);
        assert_eq!(house.boards().count(), 0);
    }

    #[test]
    fn a_command_waits_until_its_board_has_seen_it() {
        let mut house = House::new(None);
        house.hear_list("kitchen", list(&["lamp"]));
        house.hear(&lamp(), Revision(5), Part::Asked, Some(b"phone"));
        house.hear(&lamp(), Revision(5), Part::Set, Some(b"on"));
        assert_eq!(seen(&house, &lamp()), "Away unknown, on waits by phone");
        house.hear(&lamp(), Revision(6), Part::Info, Some(&report("off", 4)));
        assert_eq!(seen(&house, &lamp()), "Healthy off, on waits by phone");
        house.hear(&lamp(), Revision(7), Part::Reason, Some(b"phone"));
        house.hear(&lamp(), Revision(7), Part::Info, Some(&report("on", 5)));
        house.hear(&lamp(), Revision(8), Part::Info, None);
        assert_eq!(seen(&house, &lamp()), "Away on");
        // A server that starts now derives the same state from the keys.
        let mut house = House::new(None);
        house.hear_list("kitchen", list(&["lamp"]));
        house.hear(&lamp(), Revision(5), Part::Set, Some(b"on"));
        house.hear(&lamp(), Revision(7), Part::Reason, Some(b"phone"));
        assert_eq!(seen(&house, &lamp()), "Away unknown");
    }

    #[test]
    fn a_server_that_is_cut_off_knows_only_its_own_board() {
        let mut house = House::new(Some("hall"));
        house.hear_list("kitchen", list(&["lamp"]));
        house.hear(&lamp(), Revision(5), Part::Info, Some(&report("on", 0)));
        let bell = DeviceName::new("hall", "bell");
        house.hear(&bell, Revision(5), Part::Info, Some(&report("on", 0)));
        let own = Report::parse(&report("off", 0)).expect("a report");
        house.own_reports([("bell".to_owned(), own)].into());
        assert_eq!([seen(&house, &lamp()), seen(&house, &bell)], ["Healthy on", "Healthy off"]);
        house.take_changed();
        house.cut_off(true);
        assert_eq!([seen(&house, &lamp()), seen(&house, &bell)], ["Away on", "Healthy off"]);
        assert!(house.take_changed().devices.contains(&lamp()));
        assert!(!house.is_there("kitchen") && house.is_there("hall"));
        house.own_reports(BTreeMap::new());
        assert_eq!(seen(&house, &bell), "none");
    }

    #[test]
    fn a_sensor_is_one_whatever_it_measures() {
        let mut house = House::new(None);
        for (at, (kind, line, state)) in
            [("sensor", "/bin/count", "1"), ("", "/sys/w1/28-0/temperature", "0"), ("", "GPIO5", "on")]
                .into_iter()
                .enumerate()
        {
            let name = DeviceName::new("kitchen", &at.to_string());
            let report = format!(r#"{{"state":"{state}","kind":"{kind}","line":"{line}"}}"#);
            house.hear(&name, Revision(5), Part::Info, Some(report.as_bytes()));
            let expected = if at < 2 { Kind::Sensor } else { Kind::Input };
            assert_eq!(house.state(&name).map(|state| state.kind), Some(expected), "{line}");
        }
    }
}
