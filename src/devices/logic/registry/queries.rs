//! Reads the registry: which boards exist, and the state of each device.

use solder_base::types::AlarmKind;

use super::DeviceRegistry;
use super::board::BoardEntry;
use super::device::DeviceEntry;
use crate::{
    AutomationStatuses, BoardList, DeviceKind, DeviceName, DeviceState, Health, Level, Report,
    UNKNOWN,
};

/// What keeps a board from updating a report.
#[derive(derive_more::Display)]
enum Obstacle {
    #[display("the cluster has a CORRUPT alarm")]
    Corrupt,
    #[display("the store is full")]
    StoreFull,
}

impl DeviceRegistry {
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
        self.entries().flat_map(|(output, device)| {
            let inputs = device.wires.keys().filter_map(|input| DeviceName::parse(input));
            inputs.map(move |input| (output.clone(), input))
        })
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
        !self.is_cut_off
            && !self.is_offline_member(board)
            && self.boards.get(board).is_some_and(BoardEntry::has_reports)
    }

    fn is_offline_member(&self, board: &str) -> bool {
        match self.list(board) {
            Some(list) if !list.member.is_empty() => self.offline.contains(&list.member),
            _ => {
                self.offline.iter().any(|id| self.members.get(id).is_some_and(|name| name == board))
            }
        }
    }

    pub fn devices(&self) -> impl Iterator<Item = (DeviceName, DeviceState)> {
        self.device_names()
            .into_iter()
            .filter_map(|name| self.state(&name).map(|state| (name, state)))
    }

    pub(crate) fn has_board(&self, board: &str) -> bool {
        self.boards.contains_key(board)
    }

    /// Tells whether [`DeviceRegistry::state`] returns a state, without the cost of building it.
    pub(crate) fn contains(&self, name: &DeviceName) -> bool {
        self.kind_of(name).is_some()
    }

    /// Returns `None` if the device does not exist or was removed.
    pub fn state(&self, name: &DeviceName) -> Option<DeviceState> {
        let board = self.member_board(&name.board)?;
        let empty = DeviceEntry::default();
        let device = board.devices.get(&name.name).unwrap_or(&empty);
        let is_local = self.is_local(&name.board);
        let has_report = device.current_report().is_some();
        if !self.exists(name, board, device) {
            return None;
        }

        let mut state = board.last_known_state(&name.name, device);
        state.label = device.label.clone();
        state.rules = device.rules.clone();
        state.wires = device.wires.clone();
        state.schedule = device.schedule.clone();
        state.combine = device.combine.clone();
        state.limit = device.limit.clone();

        if !is_local && let Some(reason) = self.stale_reason(&name.board, has_report, &state) {
            state.health = Health::Offline;
            state.reason = reason;
            state.progress = AutomationStatuses::default();
            state.control = None;

            // During an alarm, rules do not use the set points of other boards.
            if self.alarm.is_some() && state.is_usable_set_point() {
                state.state = UNKNOWN.to_owned();
            }
        }

        if let Some(mut waiting) = self.waiting_command(name) {
            if state.health == Health::Offline {
                waiting.why = state.reason.clone();
            }
            state.wanted = Some(waiting);
        }
        Some(state)
    }

    /// Returns the newest report of a device, unless it has expired.
    pub(crate) fn report(&self, name: &DeviceName) -> Option<&Report> {
        self.entry(name)?.current_report()
    }

    /// The `kind` of [`DeviceRegistry::state`], without the cost of copying the device's rules.
    pub(super) fn kind_of(&self, name: &DeviceName) -> Option<DeviceKind> {
        let board = self.member_board(&name.board)?;
        let empty = DeviceEntry::default();
        let device = board.devices.get(&name.name).unwrap_or(&empty);
        if !self.exists(name, board, device) {
            return None;
        }

        match device.current_report().or(device.last_seen_report()) {
            Some(report) => Some(report.device.device_kind()),
            None => Some(board.last_known_state(&name.name, device).kind),
        }
    }

    fn exists(&self, name: &DeviceName, board: &BoardEntry, device: &DeviceEntry) -> bool {
        if self.is_local(&name.board) {
            device.current_report().is_some()
        } else {
            board.has_device(&name.name, device)
        }
    }

    /// Explains why the state of another board's device may be out of date. `None`: it is current.
    fn stale_reason(&self, board: &str, has_report: bool, state: &DeviceState) -> Option<String> {
        if self.is_cut_off {
            return Some("this server is cut off from the cluster".into());
        }

        if self.is_offline_member(board) {
            return Some(format!("{board} is offline"));
        }
        if !has_report {
            let alternative =
                if self.alarm.is_some() { ", or cannot publish during the alarm" } else { "" };
            return Some(format!("{board} is offline{alternative}"));
        }

        let obstacle = self.publishing_obstacle(state)?;
        Some(format!("{board} cannot publish changes while {obstacle}"))
    }

    /// Returns what keeps another board from updating its report of this device, if anything.
    fn publishing_obstacle(&self, state: &DeviceState) -> Option<Obstacle> {
        match self.alarm? {
            AlarmKind::Corrupt => Some(Obstacle::Corrupt),
            AlarmKind::NoSpace => {
                let is_published = state.kind == DeviceKind::Output;
                // An unknown state cannot be out of date.
                if is_published || !state.is_known() { None } else { Some(Obstacle::StoreFull) }
            }
        }
    }

    /// Returns the safe level of an output. It is "off" unless the board lists another level.
    pub fn safe_level(&self, name: &DeviceName) -> Level {
        let listed = self.boards.get(&name.board).and_then(|board| board.listed(&name.name));
        listed.and_then(|listed| Level::parse(&listed.safe)).unwrap_or(Level::OFF)
    }

    /// Tells whether a board belongs to the cluster: by the member ID in its list, or else by its
    /// name. While the members are unknown, every board does.
    fn is_member(&self, name: &str, board: &BoardEntry) -> bool {
        if self.members.is_empty() {
            return true;
        }

        match &board.list {
            Some(list) if !list.member.is_empty() => self.members.contains_key(&list.member),
            // A member that has just started may not have published its name yet, so it could be
            // this board.
            _ => self.members.values().any(|member| member == name || member.is_empty()),
        }
    }

    pub(super) fn member_board(&self, name: &str) -> Option<&BoardEntry> {
        self.boards.get(name).filter(|board| self.is_member(name, board))
    }

    pub fn list(&self, board: &str) -> Option<&BoardList> {
        self.boards.get(board)?.list.as_ref()
    }

    pub(super) fn entry(&self, device: &DeviceName) -> Option<&DeviceEntry> {
        self.boards.get(&device.board)?.devices.get(&device.name)
    }

    /// Returns all entries, whether their devices exist or not.
    pub(super) fn entries(&self) -> impl Iterator<Item = (DeviceName, &DeviceEntry)> {
        self.boards.iter().flat_map(|(board, entry)| {
            entry.devices.iter().map(|(name, device)| (DeviceName::new(board, name), device))
        })
    }
}
