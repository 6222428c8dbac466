//! Keeps a saved level from starting an output that has been inverted since.
//!
//! "On" is a high voltage for a bare line, and a low voltage with `active-low`. Someone who has kept
//! a relay open by switching it "on" must not find it closed after adding that setting. So a state
//! records the polarity with which it was saved, and its levels apply only to that polarity.

use super::candidate::Candidate;
use crate::controller::cluster::KeyCache;
use crate::controller::device::Device;
use crate::controller::saved::{OffOverride, SavedState, migrate};
use crate::{KeyPart, Level};

impl KeyCache {
    /// Tells whether an output was `active-low` when it saved `state`. If the state does not say,
    /// the board's list decides. `None`: it is unknown.
    pub(crate) fn was_active_low(&self, name: &str, state: Option<&SavedState>) -> Option<bool> {
        state.and_then(|state| state.active_low).or_else(|| self.board_list()?.is_active_low(name))
    }
}

impl Device {
    /// If the candidate has another polarity, discards everything in it that could switch the output
    /// on. Returns whether it has.
    pub(crate) fn discard_if_inverted(&self, candidate: &mut Candidate, cache: &KeyCache) -> bool {
        let Some(output) = self.output() else { return false };
        let state = candidate.state();
        let name = &self.name.name;
        let is_inverted = cache.was_active_low(name, Some(state)) == Some(!self.spec.active_low);

        let settings = output.settings();
        let has_command = cache.device(name).has(KeyPart::Set);
        let is_uninverted = self.spec.active_low
            && migrate::is_uninverted_initial(state, settings.initial, has_command);
        if !is_inverted && !is_uninverted {
            return false;
        }

        let level = settings.safe_level().min(settings.initial);
        if level == Level::OFF && state.level().is_on() {
            log::warn!(
                "device {name} starts off, because its saved level was for another polarity"
            );
        }

        candidate.replace_state(SavedState {
            millionths: level.as_millionths(),
            active_low: Some(self.spec.active_low),
            off: state.off.clone().map(OffOverride::without_return),
            timed: state.timed,
            limited: state.limited,
            pulsed_until: state.pulsed_until,
            seen: state.seen,
            version: state.version,
            incarnation: state.incarnation.clone(),
            ..SavedState::default()
        });
        true
    }
}
