//! A map that knows which of its entries need attention, so that a poll visits only those.
//!
//! ```text
//!            changed, woken, or its timer is due
//!   asleep  ------------------------------------->  awake: each poll visits it
//!           <-------------------------------------
//!            a poll has found nothing more to do
//! ```
//!
//! Any mutable access wakes an entry, so a change cannot be overlooked. The owner must also wake
//! an entry whenever something else changes that its visit reads.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use super::Deadlines;

pub(crate) struct Agenda<K, V> {
    awake: BTreeMap<K, Entry<V>>,
    asleep: BTreeMap<K, Entry<V>>,
    /// The earliest deadline of each sleeping entry that has one.
    queue: BTreeSet<(Duration, K)>,
    now: Duration,
    /// An entry has woken since `begin_pass`, so it has missed a part of that pass.
    has_latecomer: bool,
    /// Counts the calls of `sleep`.
    round: u64,
    /// The last round in which an entry was inserted or removed.
    reshaped_in: u64,
}

struct Entry<V> {
    value: Box<V>,
    timer: Deadlines,
    /// The last round in which it was awake.
    round: u64,
}

/// Remembers which changes one reader has seen. The default has seen nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor(u64);

/// What may have changed since a [`Cursor`], by device name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes<T> {
    pub entries: BTreeMap<String, T>,
    /// `entries` has all devices, so any others have been removed.
    pub is_complete: bool,
}

impl<T> Changes<T> {
    pub fn complete(entries: BTreeMap<String, T>) -> Changes<T> {
        Changes { entries, is_complete: true }
    }

    pub fn apply_to(self, map: &mut BTreeMap<String, T>) {
        if self.is_complete {
            map.clear();
        }
        map.extend(self.entries);
    }
}

impl<K, V> Default for Agenda<K, V> {
    fn default() -> Self {
        Agenda {
            awake: BTreeMap::new(),
            asleep: BTreeMap::new(),
            queue: BTreeSet::new(),
            now: Duration::ZERO,
            has_latecomer: false,
            round: 0,
            reshaped_in: 0,
        }
    }
}

impl<K: Ord + Clone, V> Agenda<K, V> {
    /// Adds an entry, or replaces the entry with this key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.wake(&key);
        let timer = Deadlines::new(self.now);
        self.awake.insert(key, Entry { value: Box::new(value), timer, round: self.round });
        self.has_latecomer = true;
        self.reshaped_in = self.round;
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.wake(key);
        let entry = self.awake.remove(key)?;
        self.reshaped_in = self.round;
        Some(*entry.value)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let entry = self.awake.get(key).or_else(|| self.asleep.get(key))?;
        Some(&entry.value)
    }

    /// Wakes an entry, and returns it with its timer.
    pub(crate) fn wake<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(&mut V, &mut Deadlines)>
    where
        K: Borrow<Q>,
    {
        if let Some((key, entry)) = self.asleep.remove_entry(key) {
            self.admit(key, entry);
        }
        let entry = self.awake.get_mut(key)?;
        Some((&mut entry.value, &mut entry.timer))
    }

    pub(crate) fn wake_if(&mut self, is_affected: impl Fn(&K, &V) -> bool) {
        let affected = self.asleep.iter().filter(|(key, entry)| is_affected(key, &entry.value));
        let keys: Vec<K> = affected.map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.wake(&key);
        }
    }

    pub(crate) fn wake_all(&mut self) {
        self.queue.clear();
        for (key, entry) in mem::take(&mut self.asleep) {
            self.admit(key, entry);
        }
    }

    fn admit(&mut self, key: K, mut entry: Entry<V>) {
        if let Some(at) = entry.timer.next_wakeup() {
            self.queue.remove(&(at, key.clone()));
        }
        entry.timer = Deadlines::new(self.now);
        self.awake.insert(key, entry);
        self.has_latecomer = true;
    }

    pub(crate) fn len(&self) -> usize {
        self.awake.len() + self.asleep.len()
    }

    /// All entries, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.awake.iter().chain(&self.asleep).map(|(key, entry)| (key, &*entry.value))
    }

    pub(crate) fn awake(&self) -> impl Iterator<Item = (&K, &V)> {
        self.awake.iter().map(|(key, entry)| (key, &*entry.value))
    }

    /// The entries to visit. Each has its own timer, which wakes it again.
    pub(crate) fn visit(&mut self) -> impl Iterator<Item = (&K, &mut V, &mut Deadlines)> {
        self.awake.iter_mut().map(|(key, entry)| (key, &mut *entry.value, &mut entry.timer))
    }

    pub(crate) fn are_all_awake(&self) -> bool {
        self.asleep.is_empty()
    }

    /// Wakes the entries whose timers are due. The visits of this pass set the timers again.
    pub(crate) fn begin_pass(&mut self, now: Duration) {
        self.now = now;
        while let Some((_, key)) = self.queue.first().filter(|(at, _)| *at <= now).cloned() {
            self.wake(&key);
        }
        for entry in self.awake.values_mut() {
            entry.timer = Deadlines::new(now);
        }
        self.has_latecomer = false;
    }

    /// Tells whether an entry has woken too late to take part in the whole pass.
    pub(crate) fn has_latecomer(&self) -> bool {
        self.has_latecomer
    }

    /// Lets all entries sleep until their timers are due.
    pub(crate) fn sleep(&mut self) {
        while let Some((key, mut entry)) = self.awake.pop_first() {
            self.queue.extend(entry.timer.next_wakeup().map(|at| (at, key.clone())));
            entry.round = self.round;
            self.asleep.insert(key, entry);
        }
        self.round += 1;
    }

    pub(crate) fn next_wakeup(&self) -> Option<Duration> {
        let of_awake = self.awake.values().filter_map(|entry| entry.timer.next_wakeup());
        of_awake.chain(self.queue.first().map(|(at, _)| *at)).min()
    }

    /// When each sleeping entry wakes up, if it has a timer.
    pub(crate) fn wakeups(&self) -> BTreeMap<K, Duration> {
        self.queue.iter().map(|(at, key)| (key.clone(), *at)).collect()
    }
}

impl<V> Agenda<String, V> {
    /// Describes each entry that has been awake since the last call with this cursor.
    pub(crate) fn changes<T>(
        &self,
        cursor: &mut Cursor,
        describe: impl Fn(&V) -> Option<T>,
    ) -> Changes<T> {
        let Cursor(since) = mem::replace(cursor, Cursor(self.round));
        let is_complete = self.reshaped_in >= since;

        let asleep = self.asleep.iter().filter(|(_, entry)| is_complete || entry.round >= since);
        let entries = asleep
            .chain(&self.awake)
            .filter_map(|(name, entry)| Some((name.clone(), describe(&entry.value)?)))
            .collect();
        Changes { entries, is_complete }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns sleeping entries `a`, `b` and `c`, whose timers are due after 1, 2 and 3 seconds.
    fn three_sleepers() -> Agenda<String, u64> {
        let mut agenda = Agenda::default();
        for (name, due_s) in [("a", 1), ("b", 2), ("c", 3)] {
            agenda.insert(name.to_owned(), due_s);
        }
        agenda.begin_pass(secs(0));
        for (_, due_s, timer) in agenda.visit() {
            timer.wake_at(secs(*due_s));
        }
        agenda.sleep();
        agenda
    }

    fn awake(agenda: &Agenda<String, u64>) -> Vec<&str> {
        agenda.awake().map(|(name, _)| name.as_str()).collect()
    }

    #[test]
    fn wakes_only_the_entries_that_are_due_or_changed() {
        let mut agenda = three_sleepers();
        assert_eq!(agenda.next_wakeup(), Some(secs(1)));

        agenda.begin_pass(secs(1));
        assert_eq!(awake(&agenda), ["a"]);
        assert!(!agenda.has_latecomer());

        agenda.wake("b");
        assert_eq!(awake(&agenda), ["a", "b"]);
        assert!(agenda.has_latecomer());

        agenda.sleep();
        assert_eq!(agenda.next_wakeup(), Some(secs(3)), "a visit has to set the timer again");
    }

    #[test]
    fn a_cursor_sees_each_change_and_each_removal() {
        let mut agenda = three_sleepers();
        let mut cursor = Cursor::default();
        let mut copy = BTreeMap::new();
        let mut update_copy = |agenda: &Agenda<String, u64>| {
            let changes = agenda.changes(&mut cursor, |&value| Some(value));
            let count = changes.entries.len();
            changes.apply_to(&mut copy);
            assert_eq!(copy, agenda.iter().map(|(name, &value)| (name.clone(), value)).collect());
            count
        };
        assert_eq!(update_copy(&agenda), 3);
        assert_eq!(update_copy(&agenda), 0);

        *agenda.wake("b").unwrap().0 = 7;
        assert_eq!(update_copy(&agenda), 1);
        *agenda.wake("b").unwrap().0 = 8;
        agenda.sleep();
        assert_eq!(update_copy(&agenda), 1);

        agenda.remove("a");
        agenda.sleep();
        assert_eq!(update_copy(&agenda), 2);
    }
}
