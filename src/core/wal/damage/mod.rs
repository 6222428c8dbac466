//! Everything that handles a damaged WAL. A first reader can skip this folder.
//!
//! *Damage* is synced data that has changed or vanished. A torn last batch is not damage: every
//! power cut can leave one, and `recovery` discards it.
//!
//! | Damage | Result | Module |
//! |---|---|---|
//! | *Covered*: the store and the rest of the WAL prove that nothing is lost | `Wal::open` reports it once, and replaces the files | `coverage`, `replacement` |
//! | One flipped bit in a batch | The checksums locate it, so it is covered | `broken_batch` |
//! | Entries or a vote may be lost | `Wal::open` fails. `Wal::open_for_repair` and `peek_despite_loss` keep the log before the damage | `holes`, `members`, `discarded` |
//! | A lost header, file or block | What is readable is kept, and the rest is a hole | `lost_segments`, `padded_disk` |
//! | Found while the WAL is open | A new segment and a flush of the store cover it | `check` |
//!
//! The main path calls this folder at four places:
//!
//! - `layout` asks `lost_segments` whether the files are complete.
//! - `scan` asks `broken_batch` whether a power cut can explain the last batch.
//! - `survey` passes all records through a `Coverage`, and calls `holes` if it meets damage.
//! - The last `impl` block of `log` runs a `Replacement` or a `WalCheck`.
//!
//! At startup, a board can tell a flipped bit in its last batch from a torn write. It cannot tell
//! if whole sectors of its last batches are lost or stale, or if its newest segment was deleted. In
//! a cluster, the other members can. A single board starts from an older state.

mod broken_batch;
mod check;
mod coverage;
mod discarded;
mod holes;
pub(crate) mod lost_segments;
mod members;
mod padded_disk;
mod replacement;

pub use self::check::{CheckStatus, WalCheck};
pub(crate) use self::coverage::Coverage;
pub use self::discarded::DiscardedEntries;
pub use self::holes::peek_correction;
pub(crate) use self::padded_disk::PaddedDisk;
pub(crate) use self::replacement::Replacement;
