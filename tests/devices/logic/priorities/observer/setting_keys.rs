//! Tracks which settings a simulated board has received for its *boiler*, the output that the model
//! of the `priorities` tests predicts.
//!
//! Each setting is a key in the store: an automation *rule*, the mode in which rules combine, or a
//! *limit*, whose conditions must be true for the boiler to be on. The `Observer` looks up what
//! each `KeyRow` (a key with its value) means, and copies that into the *view*, the model's input.

use std::mem;

use solder_base::types::Bytes;
use solder_device_logic::KeyRow;

use super::Observer;
use crate::priorities::logic::Maybe;
use crate::priorities::model::Edit;
use crate::priorities::settings::{BOILER, Rule, Setting, limit_key};
use crate::sim::board::SimBoard;

impl Observer {
    /// Records what a key and a value mean, before they are written to the store. This spares the
    /// model a parser.
    pub(crate) fn register_setting(&mut self, key: &str, value: &str, setting: Setting) {
        self.written_settings.entry(key.into()).or_default().insert(value.into(), setting);
    }

    pub(super) fn replace_setting_rows(&mut self, rows: &[KeyRow]) {
        self.setting_rows.clear();
        for row in rows {
            self.store_if_setting(row);
        }
    }

    /// Returns whether the row is a setting.
    pub(super) fn store_if_setting(&mut self, row: &KeyRow) -> bool {
        if !self.written_settings.contains_key(&row.key) {
            return false;
        }

        if row.tombstone {
            self.setting_rows.remove(&row.key);
        } else {
            self.setting_rows.insert(row.key.clone(), row.clone());
        }
        true
    }

    pub(super) fn current_settings(&self) -> Vec<Setting> {
        let rows = self.setting_rows.values();
        rows.map(|row| self.written_settings[&row.key][&row.value].clone()).collect()
    }

    /// Copies the current settings to the view, and tells the model what has changed. `edit_count`
    /// is the number of edits and reports that the board receives together.
    pub(super) fn apply_settings(&mut self, edit_count: usize) {
        let old_limit = self.view.limit().cloned();
        let old_mode = self.view.combine_mode();
        let old_rules: Vec<Rule> = self.view.rules().into_iter().cloned().collect();
        let new_settings = self.current_settings();
        let old_settings = mem::replace(&mut self.view.settings, new_settings);

        let was_limit_in_doubt = mem::take(&mut self.view.is_limit_in_doubt);
        if was_limit_in_doubt || self.view.limit() != old_limit.as_ref() {
            // A condition such as `below 28 until 30` keeps its earlier result while the value is
            // between the two bounds. `Maybe` says that the model does not know that result.
            self.model.load_limit(&self.view, Maybe);
        }

        let is_new_mode = self.view.combine_mode() != old_mode;
        let edit = if is_new_mode {
            Some(Edit::Other)
        } else {
            find_edit(&old_settings, &self.view.settings)
        };
        if let Some(edit) = edit {
            self.view.has_had_rules = true;
            self.model
                .edit_rules(&self.view, if edit_count > 1 { Edit::PartOfBatch } else { edit });
        }
        self.fetch_needed_devices(&old_rules);
    }

    /// At a start, takes the settings from the board's local store, which may have lost the last
    /// edits. Returns whether it is certain which limit the board has.
    ///
    /// A board also saves its limit in the *guard file*, so that a restart cannot bring back an
    /// older limit. The model therefore keeps the last limit that the board has seen. That limit is
    /// certain if the local store has it or a newer one, or if it reached the file before the exit.
    pub(super) fn restore_setting_rows(&mut self, board: &SimBoard, rows: &[KeyRow]) -> bool {
        let limit_key = Bytes::from(limit_key(self.view.board_id).as_str());
        let last_seen_limit = self.setting_rows.remove(&limit_key);
        self.replace_setting_rows(rows);

        let Some(seen) = last_seen_limit else {
            // The board had no limit, but the local store or the file may still have a deleted one.
            let was_limit_ever_written = self.written_settings.contains_key(&limit_key);
            return !was_limit_ever_written;
        };
        let local_limit = self.setting_rows.get(&limit_key);
        if local_limit.is_some_and(|limit| limit.rev >= seen.rev) {
            return true;
        }

        let saved_limit = board.guard_file.get(BOILER).and_then(|guard| guard.limit.as_deref());
        let is_saved = saved_limit.map(str::as_bytes) == Some(&seen.value[..]);
        self.setting_rows.insert(limit_key, seen);
        is_saved
    }
}

/// Returns `None` if the rules are unchanged.
fn find_edit(old: &[Setting], new: &[Setting]) -> Option<Edit> {
    let is_rule = |setting: &&Setting| setting.rule().is_some();
    if old.iter().filter(is_rule).eq(new.iter().filter(is_rule)) {
        return None;
    }

    let is_added = |setting| matches!(setting, &Setting::Rule(_)) && !old.contains(setting);
    Some(if new.iter().any(is_added) { Edit::Other } else { Edit::Withdrawal })
}
