//! Keeps LMDB from reusing pages that a read transaction still needs.
//!
//! LMDB normally tracks readers in `lock.mdb`, which it writes through a shared mapping. On a copy-on-write file system
//! (btrfs), such a write can need a new block. If the disk is full, the kernel kills the process with SIGBUS. Solder
//! therefore runs LMDB without the reader table (`NO_LOCK`), and this module provides two guarantees instead:
//!
//! - Only one write transaction is open at a time.
//! - No snapshot older than commit `n - 1` is open when the write transaction after commit `n` starts. That transaction
//!   reuses pages freed up to commit `n - 1` (`mdb_find_oldest` in LMDB's mdb.c).
//!
//! Each read transaction is registered under the current commit count, and its snapshot is at least that new. A reader
//! can stay open across one commit without delaying any write. The write that starts after a second commit waits for
//! it.

use std::sync::{Condvar, Mutex, MutexGuard};

/// The number of snapshot generations that can be open: the last commit, the one before, and the one in progress.
const KEPT: usize = 3;

const NO_PANIC: &str = "no panic while it is held";

/// Coordinates read and write transactions in place of LMDB's own locks.
#[derive(Default)]
pub(super) struct Turns {
    counts: Mutex<Counts>,
    reader_ended: Condvar,
    writer: Mutex<()>,
}

#[derive(Default)]
struct Counts {
    /// The number of write transactions so far. Aborted ones count, too; then writes wait for readers a little earlier
    /// than necessary.
    commits: usize,
    /// The number of open read transactions, indexed by the commit count at their start, modulo `KEPT`.
    open: [usize; KEPT],
    /// A writer is waiting for a reader to finish. Readers only signal the condition variable if this is set.
    is_awaited: bool,
}

impl Counts {
    fn has_too_old(&self) -> bool {
        self.open[(self.commits + 1) % KEPT] > 0
    }
}

/// A guard for a read transaction. Take it before the transaction starts, and hold it until the transaction ends.
pub(super) struct ReadTurn<'a> {
    turns: &'a Turns,
    place: usize,
}

/// A guard for a write transaction. Take it before the transaction starts, and hold it until the transaction ends.
pub(super) struct WriteTurn<'a> {
    turns: &'a Turns,
    _alone: MutexGuard<'a, ()>,
}

impl Turns {
    pub(super) fn read(&self) -> ReadTurn<'_> {
        let mut counts = self.counts();
        let place = counts.commits % KEPT;
        counts.open[place] += 1;
        ReadTurn { turns: self, place }
    }

    /// Waits for the previous write transaction, and for snapshots that are too old.
    pub(super) fn write(&self) -> WriteTurn<'_> {
        let alone = self.writer.lock().expect(NO_PANIC);
        let mut counts = self.counts();
        while counts.has_too_old() {
            counts.is_awaited = true;
            counts = self.reader_ended.wait(counts).expect(NO_PANIC);
        }
        drop(counts);
        WriteTurn { turns: self, _alone: alone }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().expect(NO_PANIC)
    }
}

impl Drop for ReadTurn<'_> {
    fn drop(&mut self) {
        let mut counts = self.turns.counts();
        counts.open[self.place] -= 1;
        if std::mem::take(&mut counts.is_awaited) {
            drop(counts);
            self.turns.reader_ended.notify_one();
        }
    }
}

impl Drop for WriteTurn<'_> {
    fn drop(&mut self) {
        self.turns.counts().commits += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;

    #[test]
    fn a_reader_delays_only_the_second_write_after_its_snapshot() {
        let turns = Turns::default();
        let old = turns.read();
        drop(turns.write());
        let young = turns.read();
        drop(turns.write());
        let (tell, told) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(|| {
                let turn = turns.write();
                tell.send("written").expect("it is heard");
                drop(turn);
            });
            // The other thread cannot have written yet, however slow it is.
            assert!(told.try_recv().is_err());
            thread::yield_now();
            assert!(told.try_recv().is_err());
            drop(old);
            assert_eq!(told.recv(), Ok("written"));
        });
        drop(young);
        drop(turns.write());
    }
}
