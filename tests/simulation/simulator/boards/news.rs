//! Tells boards which other boards are connected and which have gone, apart from any messages.

use solder_base::types::{NodeId, Term};
use solder_core::raft::PeerMemory;
use solder_core::replica::Event;

use super::super::Verdict;
use super::super::knobs::{MILLI, SECOND};
use super::super::world::{Happening, World};

impl World {
    /// After a process has ended or a connection was cut, the operating systems of the other boards
    /// may report it: only to some, and at once or late.
    pub(in super::super) fn tell_of_loss(&mut self, lost: NodeId) {
        let others: Vec<NodeId> = self.boards.keys().copied().filter(|id| *id != lost).collect();
        for board in others {
            self.tell_of_peer(Happening::Loses { board, lost });
        }
    }

    /// When a board has power, it connects to others. Some of them are told about the connection,
    /// and the board is told about some of them, whether they run or not.
    pub(super) fn tell_of_meeting(&mut self, id: NodeId) {
        let others: Vec<NodeId> =
            self.boards.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.tell_of_peer(Happening::Meets { board: id, met: other });
            self.tell_of_peer(Happening::Meets { board: other, met: id });
        }
    }

    /// A board that has power exchanges greetings with all others, as soon as the wires between
    /// them work.
    pub(super) fn greet_all(&mut self, id: NodeId) {
        let others =
            self.boards.keys().copied().filter(|other| *other != id && self.knobs.network.greets);
        for other in others.collect::<Vec<NodeId>>() {
            for (board, by) in [(id, other), (other, id)] {
                let lives = (self.boards[&board].life, self.boards[&by].life);
                self.schedule(MILLI, Happening::Greets { board, by, lives });
            }
        }
    }

    pub(in super::super) fn greets(
        &mut self,
        id: NodeId,
        by: NodeId,
        lives: (u64, u64),
    ) -> Verdict {
        let (board, other) = (&self.boards[&id], &self.boards[&by]);
        let is_over =
            lives != (board.life, other.life) || board.running.is_none() || other.running.is_none();
        if is_over {
            return Ok(());
        }
        if other.paused_until > self.now || self.wires.is_cut(id, by) || self.wires.is_cut(by, id) {
            self.schedule(200 * MILLI, Happening::Greets { board: id, by, lives });
            return Ok(());
        }
        self.remind(id, by)
    }

    /// Greetings arrive before everything else on a connection.
    pub(in super::super) fn greet_first(&mut self, from: NodeId, to: NodeId) -> Verdict {
        for (board, by) in [(to, from), (from, to)] {
            let are_up =
                self.boards[&board].running.is_some() && self.boards[&by].running.is_some();
            if are_up && self.knobs.network.greets {
                self.remind(board, by)?;
            }
        }
        Ok(())
    }

    /// Tells the board `id` what the board `by` remembers of it; both run. This happens once after
    /// each start of `id`, and again when `by` has news about itself or about the voters.
    fn remind(&mut self, id: NodeId, by: NodeId) -> Verdict {
        let (start, relays) = (
            self.boards[&id].start,
            self.knobs.released.is_none_or(|old| old != by.0 && old != id.0),
        );
        let other = self.running(by).expect("it runs");
        let node = other.replica.node();
        let is_one_of_two = node.two_voters().is_some_and(|voters| voters.contains(&id));
        let (last, is_rolled_back) = (node.last(), node.is_rolled_back());
        let last_candidacy = if relays { node.last_candidacy() } else { Term(0) };
        let known = other.memories.entry(id).or_default();
        if (known.start, known.is_one_of_two, known.is_rolled_back)
            == (start, is_one_of_two, is_rolled_back)
        {
            return Ok(());
        }
        // An older version neither sends nor reads the flag.
        let is_entry_of_term = known.is_entry_of_term && relays;
        let memory = PeerMemory {
            last,
            is_one_of_two,
            is_rolled_back,
            relays,
            is_entry_of_term,
            last_candidacy,
            ..*known
        };
        (known.start, known.is_one_of_two, known.is_rolled_back) =
            (start, is_one_of_two, is_rolled_back);
        self.feed(id, Event::Handshake { by, memory })
    }

    /// Schedules this for now or later, or drops it.
    fn tell_of_peer(&mut self, happening: Happening) {
        if self.rng.u32(..1000) < self.knobs.network.told_of_peers {
            let delay = if self.rng.u32(..5) == 0 { 3 * SECOND } else { 2 * MILLI };
            let delay = self.rng.u64(..delay);
            self.schedule(delay, happening);
        }
    }

    pub(in super::super) fn meets(&mut self, id: NodeId, met: NodeId) -> Verdict {
        let is_unled =
            self.running(id).is_some_and(|running| running.replica.node().leader().is_none());
        self.report.met += u64::from(is_unled);
        self.feed(id, Event::PeerConnected(met))
    }
}
