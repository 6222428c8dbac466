//! Deletes the retained messages of boards and devices that no longer exist, such as a device that
//! was removed while no board was connected to the broker.

use std::collections::BTreeSet;

use solder_device_logic::DeviceRegistry;

use super::{OFFLINE, Reconciler, unlisted_boards};
use crate::mqtt::discovery::{self, RetainedConfig};
use crate::mqtt::topics::{Topic, TopicPart};

impl Reconciler {
    /// Removes the retained messages of boards and devices that no longer exist.
    ///
    /// It touches only boards that certainly belong to this cluster. Configs are deleted first and
    /// the availability of devices last, so that the board is still recognized after an
    /// interruption. The [`unlisted_boards`] keep their topics, and are marked as offline.
    pub(super) fn remove_unknown(&mut self, registry: &DeviceRegistry) {
        let unlisted_boards = unlisted_boards(registry);
        let retained_topics = self.retained_topics();
        let mut boards = self.own_boards(&retained_topics);
        boards.retain(|board| !unlisted_boards.contains(board));

        let mut obsolete = self.obsolete_configs(&boards);
        obsolete.extend(self.obsolete_topics(&retained_topics, &boards));
        for topic in obsolete {
            self.configs.remove(&topic);
            self.put(topic, "");
        }

        for board in unlisted_boards {
            let topic = self.ids.topics.board(board);
            if self.retained.contains_key(&topic) {
                self.put(topic, OFFLINE);
            }
        }
    }

    /// Returns the retained topics of boards and devices, each as text and parsed.
    fn retained_topics(&self) -> Vec<(String, Topic)> {
        let mut topics = Vec::new();
        for text in self.retained.keys() {
            if let Some(topic) = self.ids.topics.parse(text) {
                topics.push((text.clone(), topic));
            }
        }
        topics
    }

    /// Returns the boards that certainly belong to this cluster, or have belonged to it.
    fn own_boards<'a>(&'a self, retained_topics: &'a [(String, Topic)]) -> BTreeSet<&'a str> {
        let mut boards: BTreeSet<&str> = self.boards.keys().map(String::as_str).collect();

        // Only the owner of the prefix publishes the availability of devices. A board without such
        // a topic may belong to another cluster.
        for (_, topic) in retained_topics {
            if let Topic::Device(name, TopicPart::Availability) = topic {
                boards.insert(&name.board);
            }
        }
        boards
    }

    /// Returns the topics of the configs that these boards no longer use.
    fn obsolete_configs(&self, boards: &BTreeSet<&str>) -> Vec<String> {
        let mut obsolete = Vec::new();
        for (topic, RetainedConfig { board, .. }) in &self.configs {
            let is_current =
                self.boards.contains_key(board) && *topic == discovery::topic(&self.ids, board);
            if !is_current && boards.contains(board.as_str()) {
                obsolete.push(topic.clone());
            }
        }
        obsolete
    }

    /// Returns the retained topics that these boards no longer use, with the availability of
    /// devices last.
    fn obsolete_topics(
        &self,
        retained_topics: &[(String, Topic)],
        boards: &BTreeSet<&str>,
    ) -> Vec<String> {
        let mut obsolete: Vec<_> = retained_topics
            .iter()
            .filter(|(_, topic)| boards.contains(topic.board()) && !self.is_in_use(topic))
            .collect();

        obsolete
            .sort_by_key(|(_, topic)| matches!(topic, Topic::Device(_, TopicPart::Availability)));
        obsolete.into_iter().map(|(text, _)| text.clone()).collect()
    }

    /// Returns true if a published board or device has this topic.
    fn is_in_use(&self, topic: &Topic) -> bool {
        let Some(devices) = self.boards.get(topic.board()) else { return false };

        match topic {
            Topic::Board(_) => true,
            Topic::Device(name, TopicPart::Level) => {
                devices.get(&name.name).is_some_and(|spec| spec.dims)
            }
            Topic::Device(name, _) => devices.contains_key(&name.name),
        }
    }
}
