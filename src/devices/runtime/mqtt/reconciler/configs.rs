//! Publishes a board's [config](super) for Home Assistant.
//!
//! Home Assistant keeps a component that a config merely omits. So removing `fan` takes two
//! configs:
//!
//! ```text
//!   {"lamp": {..}, "fan": {"platform": "switch"}}     the stub deletes the component
//!   {"lamp": {..}}                                    the broker retains this config
//! ```

use std::collections::BTreeMap;
use std::mem;

use serde_json::{Map, Value, json};

use super::{Message, Reconciler};
use crate::mqtt::discovery::{self, EntitySpec, RetainedConfig};

/// The maximum number of removed components to remember per board. Each takes about 40 bytes.
const REMOVED_MAX: usize = 32;

impl Reconciler {
    /// Publishes a board's config, or deletes it if the board has no devices. Remembers the
    /// components that the config no longer has, for `repeat_removals`.
    pub(super) fn put_config(
        &mut self,
        topic: &str,
        board: &str,
        devices: &BTreeMap<String, EntitySpec>,
    ) {
        if devices.is_empty() {
            self.configs.remove(topic);
            self.put(topic.to_owned(), "");
            return;
        }

        let components = discovery::components(&self.ids, board, devices);
        let platforms = discovery::platforms(&components);

        // The components of the retained config that were removed, or that now have another
        // platform.
        let mut outdated = match self.configs.get(topic) {
            Some(retained) => retained.components.clone(),
            None => BTreeMap::new(),
        };
        outdated.retain(|key, platform| platforms.get(key) != Some(platform));

        self.remember_removals(board, &outdated, &platforms);
        self.send_config(board, &components, &outdated);

        let config = RetainedConfig { board: board.to_owned(), components: platforms };
        self.configs.insert(topic.to_owned(), config);
    }

    /// Repeats the removal of the components that were removed while this server was publishing.
    /// Home Assistant may have missed them before it reconnected.
    pub(in crate::mqtt) fn repeat_removals(&mut self) -> Vec<Message> {
        for (board, removed) in self.removed.clone() {
            if removed.is_empty() {
                continue;
            }

            let Some(devices) = self.boards.get(&board) else { continue };
            let components = discovery::components(&self.ids, &board, devices);
            self.send_config(&board, &components, &removed);
        }

        mem::take(&mut self.messages)
    }

    /// Remembers the outdated components that no longer exist, and forgets those that exist again.
    /// Both maps hold platforms by component key.
    fn remember_removals(
        &mut self,
        board: &str,
        outdated: &BTreeMap<String, String>,
        current: &BTreeMap<String, String>,
    ) {
        let removed = self.removed.entry(board.to_owned()).or_default();
        removed.retain(|key, _| !current.contains_key(key));

        for (key, platform) in outdated {
            if current.contains_key(key) {
                continue;
            }

            if removed.len() >= REMOVED_MAX {
                removed.pop_first();
            }
            removed.insert(key.clone(), platform.clone());
        }
    }

    /// Publishes a board's config. If components were removed, a config with their stubs goes
    /// first.
    fn send_config(
        &mut self,
        board: &str,
        components: &Map<String, Value>,
        removed: &BTreeMap<String, String>,
    ) {
        let topic = discovery::topic(&self.ids, board);
        let area = self.boards.get(board).and_then(discovery::area);

        if !removed.is_empty() {
            let mut with_stubs = components.clone();
            for (key, platform) in removed {
                with_stubs.insert(key.clone(), json!({ "platform": platform }));
            }

            let config = discovery::config(&self.ids, board, area.as_deref(), &with_stubs);
            self.put(topic.clone(), &config);
        }

        let config = discovery::config(&self.ids, board, area.as_deref(), components);
        self.put(topic, &config);
    }
}
