//! The write-ahead log (WAL). It makes Raft entries, terms and votes durable before a member
//! acknowledges them.
//!
//! The WAL is stored in a few files, called *slots*, each of which is reused for one *segment*
//! after another. The *hard state* is Raft's term and vote, and a *commit mark* is a record of the
//! commit index. A write is *torn* if it was interrupted, so that only parts of it are on disk.
//! The *chain* is the consecutive segments that make up the WAL, and the other slots are *spares*.
//! `Bug` switches turn on deliberate faults, which show that the tests detect them.
//!
//! ```text
//!   records --write--> batch, whole blocks --sync--> durable --release--> reused
//!
//!   a segment, one file of a fixed size:
//!   | block 0 | block 1 | block 2 ..                                          |
//!   | header  | header  | batch 17   | batch 18 | batch 19 ..  | zeros, or    |
//!   |         | copy    | 2 blocks   | 1 block  |              | stale data   |
//!
//!   a batch, what one sync covers:
//!   | 40 bytes | records             | trailer | zeros to the end of the block |
//!   | header   | len, postcard | ..  |         |                               |
//! ```
//!
//! For example, a batch with a single 200-byte record takes one block: a 40-byte header, a 4-byte
//! length, the record, a trailer, and about 3800 zeros. It is written once and synced once.
//! `header.rs`, `batch.rs` and `trailer.rs` show the fields.
//!
//! Rules:
//! 1. A batch occupies whole blocks and is never rewritten once synced, so a torn block cannot
//!    damage earlier data. `log::migrate` describes the one exception that a reader may meet.
//! 2. Batch n+1 is only written after batch n is synced. Any batch after a damaged batch therefore
//!    proves that the damaged batch was durable.
//! 3. A segment's header is stored twice, and is durable before the segment's first batch is
//!    written.
//! 4. Files are filled with zeros once and then overwritten, so a sync writes only data, not
//!    extents or file sizes.
//! 5. Segment and batch numbers never repeat in acknowledged data, and each use of a file gets a
//!    new random checksum seed. Stale data from an earlier use can therefore never pass as current.
//! 6. Only the last batch can be torn. It is discarded with a warning. Anything else is damage.
//! 7. After a failed write or sync, every call fails and the member must halt.
//! 8. A segment is reused once the store has flushed everything before the next segment. The next
//!    segment's header repeats what is still needed: the preceding entry's id and the hard state.
//!
//! The WAL keeps little in memory: an encoded copy of one `write`, and at startup the entries that
//! the store lacks. It uses no threads or clocks and makes no Raft decisions. A single thread calls
//! it, and every call blocks.
//!
//! # Reading order
//!
//! 1. The bytes: `record`, `batch` and `header`.
//! 2. Writing: `log`, and `ring` for the reuse of files. `disk` is what they need from a disk.
//! 3. Starting after a power cut: `recovery`, `survey`, `scan` and `replay`. `layout` puts the
//!    segments in order.
//!
//! `damage` has all handling of damage, and `inspect` prints a WAL. Both can be skipped.

#![cfg_attr(not(test), forbid(clippy::disallowed_methods))]

mod batch;
mod damage;
mod directory;
mod disk;
mod error;
mod format;
mod header;
mod inspect;
mod layout;
mod log;
mod packed_batch;
mod record;
mod recovery;
mod replay;
mod ring;
mod scan;
mod survey;
mod trailer;

pub use batch::BatchHeader;
pub use damage::{CheckStatus, DiscardedEntries, WalCheck, peek_correction};
pub use directory::{PendingSegment, WalDirectory};
pub use disk::{Disk, Slot};
pub use error::{DiskOperation, WalDamage, WalError};
pub use format::{BATCHES_START, BLOCK, VERSION, crc};
pub use header::SegmentHeader;
pub use inspect::{Inspector, WalItem, WalSummary};
pub use log::{Options, Wal};
pub use record::Record;
pub use recovery::{Recovered, RepairedHeader, StoreCheckpoint, TornTail, peek, peek_despite_loss};
pub use ring::{SLOTS_MAX, SPARES_MAX};
