//! A simulated MQTT broker with one subscriber.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(super) enum Packet {
    /// The subscription to this topic is granted.
    Subscribed(String),
    Message {
        topic: String,
        payload: String,
        is_retained: bool,
    },
}

#[derive(Default)]
pub(super) struct Broker {
    pub(super) retained: BTreeMap<String, String>,
    subscriptions: BTreeSet<String>,
    /// What is on its way to the subscriber.
    pub(super) outgoing: VecDeque<Packet>,
}

impl Broker {
    /// All simulated senders retain their messages.
    pub(super) fn publish(&mut self, topic: &str, payload: &str) {
        self.retained.insert(topic.to_owned(), payload.to_owned());
        if self.subscriptions.contains(topic) {
            self.send(topic.to_owned(), payload.to_owned(), false);
        }
    }

    /// Sends the retained messages in any order, as MQTT allows.
    pub(super) fn subscribe(&mut self, mut topics: Vec<String>, rng: &mut fastrand::Rng) {
        self.subscriptions.extend(topics.iter().cloned());
        self.outgoing.extend(topics.iter().cloned().map(Packet::Subscribed));

        rng.shuffle(&mut topics);
        for topic in topics {
            if let Some(payload) = self.retained.get(&topic).cloned() {
                self.send(topic, payload, true);
            }
        }
    }

    pub(super) fn disconnect_subscriber(&mut self) {
        self.subscriptions.clear();
        self.outgoing.clear();
    }

    fn send(&mut self, topic: String, payload: String, is_retained: bool) {
        self.outgoing.push_back(Packet::Message { topic, payload, is_retained });
    }
}
