//! The log on disk: holds what a member must not forget, before the member promises it.
//!
//! ```text
//!   records --write--> batch, whole blocks --sync--> durable --release--> reused
//!
//!   a segment, one file of a fixed size:
//!   | block 0 | block 1 | block 2 ..                                          |
//!   | header  | header  | batch 17   | batch 18 | batch 19 ..  | zeros, or    |
//!   |         | again   | 2 blocks   | 1 block  |              | an older life|
//!
//!   a batch, what one sync covers:
//!   | 40 bytes | records             | zeros to the end of the block |
//!   | header   | len, postcard | ..  |                               |
//! ```
//!
//! One record of 200 bytes, alone, as batch 17 in segment 3, is one block: 40 bytes of header (`header.rs` and `batch.rs` draw
//! the fields), 4 bytes of length, the record, and about 3850 zeros. It is written once and synced once.
//!
//! Rules:
//! 1. Batches are whole blocks, and are never rewritten once they are synced, so a torn block damages no earlier data. (The
//!    newest committed entry was noted by earlier builds, without a sync, in the place of the next batch: `Wal::note`.)
//! 2. Batch n+1 is written only after the sync of n has returned. So anything behind a damaged batch proves that the batch was
//!    durable.
//! 3. A segment's header is durable before its first batch, and is stored twice.
//! 4. Files are filled with zeros once and then overwritten, so a sync writes only data, and no extents or sizes.
//! 5. The numbers of segments and batches never repeat in acknowledged data, and every life of a segment has its own random seed
//!    for its checksums. So remains of an earlier life never pass for current data.
//! 6. Only the last batch can be torn. It is cut off, with a warning. Any other damage is an error that names file and offset.
//! 7. After a failed write or sync every call fails, and the process must end.
//! 8. A segment is reused once the store durably holds everything that came before the next one. That one's header repeats what
//!    is still needed: the preceding entry's id and the hard state.
//!
//! One board cannot know whether its last batch was torn before it was synced or damaged after, or whether its newest segment was
//! removed as a whole. In a cluster the other members know. A single board only has the warning, or starts from an older state.
//!
//! Memory: the records of one `write`, once more as bytes; at a start, the entries that the store does not have.
//!
//! Not here: threads, clocks, decisions. One thread calls, and waits.

mod batch;
mod directory;
mod disk;
mod error;
mod format;
mod header;
mod inspect;
mod log;
mod record;
mod recovery;
mod replay;
mod ring;
mod salvage;
mod scan;
mod survey;
mod text;

pub use batch::BatchHeader;
pub use directory::{Directory, NewSlot};
pub use disk::{Disk, Slot};
pub use error::WalError;
pub use format::{BATCHES_AT, BLOCK, VERSION};
pub use header::Header;
pub use inspect::{Found, Inspector, Summary};
pub use log::{Options, Wal};
pub use record::Record;
pub use recovery::{Known, Recovered, RepairedHeader, TornTail, peek};
pub use ring::{SLOTS_MAX, SPARES_MAX};
pub use salvage::Plan;
