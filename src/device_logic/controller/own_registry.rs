//! Describes this board's devices from the controller's memory, for requests that must not depend
//! on the store.

use std::time::Duration;

use solder_base::types::Bytes;

use super::Controller;
use crate::{DeviceName, DeviceRegistry, KeyPart, KeyRow};

impl Controller {
    /// The key and the mod revision of each limit that the guard file has from this store.
    pub fn limit_revisions(&self) -> impl Iterator<Item = (Bytes, i64)> {
        let guards = self.guards.wanted.iter();
        guards.filter(|(_, guard)| guard.limit.is_some() && !guard.is_limit_carried).map(
            |(name, guard)| {
                (
                    DeviceName::new(&self.config.board, name).key(&KeyPart::Limit),
                    guard.limit_revision,
                )
            },
        )
    }

    /// The keys that hold the automations of this board's outputs, and how they combine.
    pub fn rule_rows(&self) -> impl Iterator<Item = &KeyRow> {
        let rows = self.devices.keys().flat_map(|name| &self.keys.device(name).rows);
        rows.filter(|(part, _)| part.is_automation() || **part == KeyPart::Combine)
            .map(|(_, row)| row)
    }

    /// Returns a registry of only this board. It has the rules and limits that the controller has
    /// read, but no labels.
    pub fn own_registry(&self, now: Duration) -> DeviceRegistry {
        let board = &self.config.board;
        let mut registry = DeviceRegistry::new(Some(board));
        registry.apply_list(board, Some(self.current_list()));

        for row in self.keys.devices.values().flat_map(|keys| keys.rows.values()) {
            registry.apply(row);
        }
        registry.set_local_reports(self.reports(now));
        registry
    }
}
