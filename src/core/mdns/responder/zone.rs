//! The records that are published on one interface for one address family. Finds the answers to a
//! query, and schedules multicasts. A record has at most one scheduled multicast, so queries cannot
//! make the state grow.
//!
//! mDNS has three kinds of record:
//!
//! - A *unique* record has a name that only this machine uses. It replaces what receivers have
//!   cached for that name and type.
//! - A *shared* record adds to the records that other machines publish under the same name.
//! - A *negative* record lists the types that a name has, so that clients stop asking for others.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use domain::base::Rtype;

use crate::packets::{Packet, Question};
use crate::records::Record;

/// The shortest time between two multicasts of a record (RFC 6762, 6).
pub(super) const MULTICAST_INTERVAL: Duration = Duration::from_secs(1);

/// A new record is announced twice, because a packet may be lost (RFC 6762, 8.3).
const ANNOUNCEMENT_COUNT: u32 = 2;

/// A response with more answers has no space for their additional records.
const ANSWERS_WITH_ADDITIONALS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Zone {
    entries: Vec<ZoneEntry>,
}

struct ZoneEntry {
    record: Record,
    announcements_left: u32,
    /// The time of the next multicast, if one is scheduled.
    due_at: Option<Instant>,
    /// The time of the last multicast.
    sent_at: Option<Instant>,
}

impl ZoneEntry {
    fn new(record: Record, now: Instant) -> ZoneEntry {
        let mut entry = ZoneEntry { record, announcements_left: 0, due_at: None, sent_at: None };

        // A negative record is sent only in response to a query.
        if !entry.record.is_negative() {
            entry.announcements_left = ANNOUNCEMENT_COUNT;
            entry.due_at = Some(now);
        }
        entry
    }

    fn schedule(&mut self, mut at: Instant, interval: Duration) {
        if let Some(sent_at) = self.sent_at {
            at = at.max(sent_at + interval);
        }

        // Never postpone a scheduled multicast.
        if self.due_at.is_none_or(|due_at| at < due_at) {
            self.due_at = Some(at);
        }
    }

    fn mark_sent(&mut self, now: Instant) {
        self.sent_at = Some(now);
        self.announcements_left = self.announcements_left.saturating_sub(1);
        self.due_at =
            if self.announcements_left > 0 { Some(now + MULTICAST_INTERVAL) } else { None };
    }
}

impl Zone {
    /// Replaces the records, and schedules announcements of the new ones. Returns the records that
    /// were removed.
    pub(super) fn replace(&mut self, records: &[Record], now: Instant) -> Vec<Record> {
        let mut missing: HashSet<&Record> = records.iter().collect();
        let outdated = self.entries.extract_if(.., |entry| !missing.remove(&entry.record));
        let removed = outdated.map(|entry| entry.record).collect();

        for record in records {
            if missing.remove(record) {
                self.entries.push(ZoneEntry::new(record.clone(), now));
            }
        }
        removed
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        self.entries.iter().map(|entry| &entry.record)
    }

    /// The answers to all questions, except those that the sender knows (RFC 6762, 7.1).
    pub(super) fn answers(&self, query: &Packet) -> Vec<Record> {
        let is_known = |record: &Record| {
            query.answers.iter().any(|known| known.is_same_as(record) && is_fresh(known, record))
        };

        let mut answers = Vec::new();
        for question in &query.questions {
            let found = self.look_up(question);
            let knows_all = found.iter().all(|record| is_known(record));
            for record in found {
                // Unique records are sent all or none. If a host has two addresses and only the
                // unknown one were sent, it would replace the other in caches.
                let is_needed = if record.is_unique { !knows_all } else { !is_known(record) };
                if is_needed && !answers.contains(record) {
                    answers.push(record.clone());
                }
            }
        }
        answers
    }

    pub(super) fn answers_every_question(&self, query: &Packet) -> bool {
        query.questions.iter().all(|question| !self.look_up(question).is_empty())
    }

    /// The records of the requested type, or else the negative record that denies the type.
    fn look_up(&self, question: &Question) -> Vec<&Record> {
        let (mut negative, mut found): (Vec<_>, Vec<_>) = self
            .records()
            .filter(|record| record.name == question.name)
            .partition(|record| record.is_negative());

        found.retain(|record| question.rtype == Rtype::ANY || question.rtype == record.rtype());
        negative.retain(|record| record.denies(question.rtype));
        if found.is_empty() { negative } else { found }
    }

    /// The records that a client would ask for next (RFC 6763, 12). A pointer to a service leads to
    /// the service's port and host name, and that name leads to the host's addresses.
    pub(super) fn additionals(&self, answers: &[Record]) -> Vec<Record> {
        if answers.len() > ANSWERS_WITH_ADDITIONALS_MAX {
            return Vec::new();
        }

        let mut additionals = Vec::new();
        let mut names: Vec<_> = answers.iter().filter_map(Record::target).collect();
        while let Some(name) = names.pop() {
            for record in self.records().filter(|record| record.name == *name) {
                let is_new = !answers.contains(record) && !additionals.contains(record);
                if !is_new || record.rtype() == Rtype::PTR || record.is_negative() {
                    continue;
                }

                additionals.push(record.clone());
                if let Some(target) = record.target() {
                    names.push(target);
                }
            }
        }
        additionals
    }

    /// The shared records that another machine has withdrawn, although this board still has them.
    /// They must be sent again, or caches drop them (RFC 6762, 6.6).
    pub(super) fn withdrawn_by(&self, response: &Packet) -> Vec<Record> {
        let is_withdrawn = |record: &Record| {
            response.records().any(|seen| seen.is_same_as(record) && !is_fresh(seen, record))
        };
        self.records().filter(|record| !record.is_unique && is_withdrawn(record)).cloned().collect()
    }

    /// Schedules a multicast of the records: at `at`, but at least `interval` after the last one.
    pub(super) fn schedule(&mut self, records: &[Record], at: Instant, interval: Duration) {
        for entry in &mut self.entries {
            if records.contains(&entry.record) {
                entry.schedule(at, interval);
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.entries.iter().filter_map(|entry| entry.due_at).min()
    }

    /// Returns the responses that must be multicast now.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Packet> {
        let mut answers = Vec::new();
        for entry in &mut self.entries {
            if entry.due_at.is_some_and(|at| at <= now) {
                entry.mark_sent(now);
                answers.push(entry.record.clone());
            }
        }

        let additionals = self.additionals(&answers);
        Packet::responses(answers, additionals)
    }
}

/// Returns whether another machine's copy of a record has at least half of the TTL left.
fn is_fresh(copy: &Record, original: &Record) -> bool {
    copy.ttl_s >= original.ttl_s / 2
}
