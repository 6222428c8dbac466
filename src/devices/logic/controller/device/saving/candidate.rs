//! Chooses the state from which an output is restored, in three steps:
//!
//! 1. `stored_state` reads it from the output's keys.
//! 2. `or_newer` compares that with the local state files.
//! 3. `with_pending_command` applies a command that has arrived since.
//!
//! These keys of an output matter here:
//!
//! - `set` holds the latest command. The command is *new* until the board acknowledges it by
//!   writing `reason`.
//! - `reason` names what switched the output last, such as a client or a wire.
//! - `saved` holds a `SavedState`, as the local state files do. It has the level (`millionths`),
//!   whether a deadline was running (`timed`), the last revision of `set` that has a result
//!   (`seen`), and a `version`.
//! - `info` holds the board's last report.
//!
//! A state's *version* is a counter that grows with each change.

use std::collections::BTreeMap;

use crate::controller::cluster::{DeviceKeys, KeyCache};
use crate::controller::common::StoredCause;
use crate::controller::device::Device;
use crate::controller::output::Output;
use crate::controller::saved::{SavedState, Stamp, migrate};
use crate::{Action, KeyPart, Level, Report, token_of_client};

/// A state that an output could be restored from.
pub(crate) struct Candidate {
    state: SavedState,
    /// The state was not saved, but derived from other keys. It does not record which commands
    /// have been executed.
    is_inferred: bool,
}

impl Candidate {
    /// An inferred state has no stored version. It counts as newer if the board has nothing beyond
    /// the version in the keys, and if it was not inferred from a command that has yet to run.
    pub(crate) fn is_newer_than(&self, current: &SavedState, keys: &DeviceKeys) -> bool {
        if self.is_inferred {
            self.state.version == current.version && !keys.has_new_command()
        } else {
            self.state.version > current.version
        }
    }

    pub(crate) fn state(&self) -> &SavedState {
        &self.state
    }

    pub(super) fn replace_state(&mut self, state: SavedState) {
        self.state = state;
    }

    /// Marks the command in `set` as done, if it would switch the output on.
    pub(crate) fn skip_command_for_on(&mut self, keys: &DeviceKeys) {
        if keys.is_toggle() || keys.action().is_some_and(|action| action.level().is_on()) {
            self.state.seen = self.state.seen.max(keys.revision(KeyPart::Set).0);
        }
    }

    pub(crate) fn into_state(self) -> SavedState {
        self.state
    }

    /// Returns the state with the higher version: the file's or the keys'. The keys win a tie.
    pub(crate) fn or_newer(
        self,
        file: Option<SavedState>,
        keys: &DeviceKeys,
        stamp: &Stamp,
    ) -> Candidate {
        let Some(mut file) = file else { return self };
        let lacks_command = has_unseen_command(keys, &file);
        migrate::add_version(&mut file, self.state.version, lacks_command, stamp);

        if file.version > self.state.version {
            Candidate { state: file, is_inferred: false }
        } else {
            self
        }
    }
}

impl Device {
    /// The state of an output according to its keys. Without a usable `saved`, it is inferred.
    pub(crate) fn stored_state(&self, cache: &KeyCache) -> Candidate {
        let keys = cache.device(&self.name.name);

        let is_saved_current = cache.board_list().is_none_or(|list| list.has_current_states());
        if is_saved_current && let Some(saved) = keys.saved() {
            let state = SavedState { claimed: None, ..saved.clone() };
            return Candidate { state, is_inferred: false };
        }

        let initial = self.output().map_or(Level::OFF, |output| output.settings().initial);
        let level = infer_level(keys).unwrap_or(initial);

        // If a wire switched the output last, this level is also what that wire wanted last.
        let mut wires = BTreeMap::new();
        if let Some(StoredCause::Wire(id)) = keys.cause()
            && !keys.has_new_command()
        {
            wires.insert(id.clone(), level.is_on());
        }

        let state = SavedState {
            millionths: level.as_millionths(),
            version: keys.saved_version(),
            wires: wires.into(),
            ..SavedState::default()
        };
        Candidate { state, is_inferred: true }
    }

    /// Lets a pending command for a plain level replace the restored level, if its settings
    /// let it resume a level after a restart. Other commands wait for the cluster, because most
    /// must be claimed first (see `remote_commands`).
    pub(crate) fn with_pending_command(
        &self,
        candidate: Candidate,
        keys: &DeviceKeys,
    ) -> SavedState {
        let Candidate { mut state, is_inferred } = candidate;

        if !has_unseen_command(keys, &state) || may_be_withdrawn(keys) {
            return state;
        }

        let set_revision = keys.revision(KeyPart::Set).0;
        let valid_action = keys.action().filter(|action| self.interpret(*action).is_ok());
        if let Some(Action::Level(level)) = valid_action
            && self.output().is_some_and(|output| resumes(output, level))
        {
            state.millionths = level.as_millionths();
            state.limited_millionths = None;
            state.cut_short = false;
            state.from_backup = false;
            state.timed = false;
            if let Some(rules) = &mut state.rules {
                rules.overridden = true;
            }
            state.seen = set_revision;
        } else if is_inferred {
            // Nothing records whether the command has been executed, and it must not run twice.
            state.seen = set_revision;
        }
        state
    }
}

/// Tells whether a start continues a plain command for this level.
fn resumes(output: &Output, level: Level) -> bool {
    let is_against_rules = level.is_on() && output.rules().has_rules();
    output.settings().resumes_level() && !output.is_guarded() && !is_against_rules
}

/// Tells whether `set` holds a new command that `state` does not reflect.
fn has_unseen_command(keys: &DeviceKeys, state: &SavedState) -> bool {
    keys.has_new_command() && keys.revision(KeyPart::Set).0 > state.seen
}

/// Tells whether only the cluster knows if the command in `set` is still wanted. The client of a
/// command on a lease may have given up long ago, and an access token may have ended. A token's
/// "off" is safer than the level that would be restored.
fn may_be_withdrawn(keys: &DeviceKeys) -> bool {
    let is_new_on = keys.has_new_command() && keys.action().is_some_and(|it| it.level().is_on());
    keys.is_leased() || (is_new_on && token_of_client(&keys.client()).is_some())
}

/// Infers an output's level from the command in `set`, where all but a plain level count as
/// "off". If that command may be withdrawn or is invalid, the last report decides.
fn infer_level(keys: &DeviceKeys) -> Option<Level> {
    if !keys.has(KeyPart::Set) {
        return None;
    }

    if !may_be_withdrawn(keys)
        && let Some(action) = keys.action()
    {
        return match action {
            Action::Level(level) => Some(level),
            Action::Timed(..) | Action::Pulse | Action::Keep(_) | Action::Auto => Some(Level::OFF),
        };
    }

    let info = keys.row(KeyPart::Info)?;
    let report = Report::parse(&info.value)?;
    Level::parse(&report.state)
}
