//! Tracks where a watch must resume, so that it neither loses nor repeats events.
//!
//! A revision with many events arrives in *fragments*, but a stream can only start at the beginning
//! of a revision. Suppose that revision 7 deletes 500 keys, and the connection breaks after 200
//! events. The position is then revision 7 with 200 `delivered`. The next stream starts at revision
//! 7, and its first 200 events are dropped. That works because all members order the events
//! identically.

use crate::rpc::{Event, WatchResponse};

pub(super) struct ResumePosition {
    /// The next revision that is needed; 0 until that is known.
    pub(super) revision: i64,
    /// The number of events of that revision that were already returned.
    delivered: usize,
    /// How many of those events the current stream has yet to repeat.
    to_skip: usize,
}

impl ResumePosition {
    pub(super) fn new(revision: i64) -> ResumePosition {
        ResumePosition { revision, delivered: 0, to_skip: 0 }
    }

    pub(super) fn on_new_stream(&mut self) {
        self.to_skip = self.delivered;
    }

    /// Removes the events that were already returned. Returns true if the message had only such
    /// events. If such a message is the last fragment of its revision, the resume position moves to
    /// the next revision.
    pub(super) fn skip_duplicates(&mut self, response: &mut WatchResponse) -> bool {
        let skipped = self.to_skip.min(response.events.len());
        self.to_skip -= skipped;
        response.events.drain(..skipped);

        let had_only_duplicates = skipped > 0 && response.events.is_empty();
        if had_only_duplicates && !response.fragment {
            self.resume_at(self.revision + 1);
        }
        had_only_duplicates
    }

    /// Moves the resume position past this message.
    ///
    /// - After a fragment, its last revision may be incomplete. Resume at that revision, and count
    ///   its events.
    /// - After other events, resume at the revision after the last event.
    /// - After a progress message, or the `created` message of a watch without a start revision,
    ///   resume after the header's revision.
    pub(super) fn advance(&mut self, response: &WatchResponse) {
        let last_revision = response.events.last().map(revision_of);
        if response.fragment
            && let Some(revision) = last_revision
        {
            if revision != self.revision {
                self.resume_at(revision);
            }
            let newest_first = response.events.iter().rev();
            self.delivered +=
                newest_first.take_while(|event| revision_of(event) == revision).count();
            return;
        }

        let header_revision = response.header.as_ref().map_or(0, |header| header.revision);
        let next_revision = match last_revision {
            // Do not use the header's revision: it may be ahead of events that are still to come.
            Some(revision) => revision + 1,
            None if response.created && self.revision == 0 => header_revision + 1,
            // A progress message: all events up to the header's revision were sent.
            None if !response.created && !response.canceled => header_revision + 1,
            None => return,
        };
        if next_revision > self.revision {
            self.resume_at(next_revision);
        }
    }

    /// Moves the resume position to the first event of `revision`.
    fn resume_at(&mut self, revision: i64) {
        self.revision = revision;
        self.delivered = 0;
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
