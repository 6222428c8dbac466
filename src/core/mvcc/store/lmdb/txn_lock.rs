//! Keeps LMDB from reusing pages that a read transaction still needs.
//!
//! LMDB normally tracks readers in `lock.mdb`, which it writes through a shared mapping. On a
//! copy-on-write file system (btrfs), such a write can need a new block. If the disk is full, the
//! kernel kills the process with SIGBUS. Solder therefore runs LMDB without the reader table
//! (`NO_LOCK`), and this module provides two guarantees instead:
//!
//! - Only one write transaction is open at a time.
//! - No snapshot older than commit `n - 1` is open when the write transaction after commit `n`
//!   starts. That transaction reuses pages freed up to commit `n - 1` (`mdb_find_oldest` in LMDB's
//!   mdb.c).
//!
//! Each read transaction is registered under the current commit count, and its snapshot is at least
//! that new. A reader can stay open across one commit without delaying any write. The write that
//! starts after a second commit waits for it.
//!
//! LMDB never changes a page in place. A commit writes new pages and frees the old ones, which
//! earlier snapshots still read. For a reader that starts after commit 5:
//!
//! ```text
//!   write 6   frees pages that the reader uses
//!   write 7   reuses pages freed up to commit 5     safe
//!   write 8   reuses pages freed up to commit 6     must wait for the reader
//! ```

use std::sync::{Condvar, Mutex, MutexGuard};

use super::NOT_POISONED;

/// The number of snapshot generations that can be open: the last commit, the one before, and the
/// one in progress.
const GENERATIONS: usize = 3;

/// Coordinates read and write transactions in place of LMDB's own locks.
#[derive(Default)]
pub(in crate::store) struct TxnLock {
    state: Mutex<LockState>,
    reader_ended: Condvar,
    writer: Mutex<()>,
}

#[derive(Default)]
struct LockState {
    /// The number of write transactions so far. Aborted ones count, too; then writes wait for
    /// readers a little earlier than necessary.
    commits: usize,
    /// The number of open read transactions, indexed by the commit count at their start, modulo
    /// `GENERATIONS`.
    open: [usize; GENERATIONS],
    /// A writer is waiting for a reader to finish. Readers only signal the condition variable if
    /// this is set.
    writer_waits: bool,
}

impl LockState {
    /// Returns whether a reader from two commits ago is still open. Modulo 3, `commits + 1` equals
    /// `commits - 2`.
    fn has_stale_reader(&self) -> bool {
        self.open[(self.commits + 1) % GENERATIONS] > 0
    }
}

/// A guard for a read transaction. Take it before the transaction starts, and hold it until the
/// transaction ends.
pub(in crate::store) struct ReadGuard<'a> {
    lock: &'a TxnLock,
    generation: usize,
}

/// A guard for a write transaction. Take it before the transaction starts, and hold it until the
/// transaction ends.
pub(super) struct WriteGuard<'a> {
    lock: &'a TxnLock,
    _exclusive: MutexGuard<'a, ()>,
}

impl TxnLock {
    /// Registers a reader. It does not wait for a write transaction.
    pub(in crate::store) fn read(&self) -> ReadGuard<'_> {
        let mut state = self.state();
        let generation = state.commits % GENERATIONS;
        state.open[generation] += 1;
        ReadGuard { lock: self, generation }
    }

    /// Waits for the previous write transaction, and for snapshots that are too old.
    pub(super) fn write(&self) -> WriteGuard<'_> {
        let exclusive = self.writer.lock().expect(NOT_POISONED);

        let mut state = self.state();
        while state.has_stale_reader() {
            state.writer_waits = true;
            state = self.reader_ended.wait(state).expect(NOT_POISONED);
        }
        drop(state);

        WriteGuard { lock: self, _exclusive: exclusive }
    }

    /// Delays new write transactions. Returns `None` if a write transaction is open.
    pub(in crate::store) fn try_pause_writes(&self) -> Option<MutexGuard<'_, ()>> {
        self.writer.try_lock().ok()
    }

    fn state(&self) -> MutexGuard<'_, LockState> {
        self.state.lock().expect(NOT_POISONED)
    }
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.lock.state();
        state.open[self.generation] -= 1;

        if state.writer_waits {
            state.writer_waits = false;
            drop(state);
            self.lock.reader_ended.notify_one();
        }
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.lock.state().commits += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_reader_delays_only_the_second_write_after_its_snapshot() {
        let lock = TxnLock::default();
        let stale_reader = lock.read();
        drop(lock.write());
        let recent_reader = lock.read();
        drop(lock.write());

        let (sender, receiver) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(|| {
                let _guard = lock.write();
                sender.send("written").expect("the receiver exists");
            });

            // The other thread cannot have written yet, however fast it is.
            assert!(receiver.try_recv().is_err());
            thread::yield_now();
            assert!(receiver.try_recv().is_err());

            drop(stale_reader);
            assert_eq!(receiver.recv(), Ok("written"));
        });

        drop(recent_reader);
        drop(lock.write());
    }
}
