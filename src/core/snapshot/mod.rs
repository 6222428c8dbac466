//! Snapshots: the content of a store as one stream of bytes, the same on every board, for a file.
//!
//! ```text
//!   store --begin, next_piece--> stream .. sha256 = file --verify--> summary
//!                                                     \--restore--> data directory
//!   data directory --save_offline--> file
//!
//!   file     | "SolderSn" | version | block | block | .. | zeros, up to a multiple of 512 | sha256 of all before |
//!            | 8          | 4       |               | .. | 0 to 511                       | 32                   |
//!
//!   block    | kind | length | crc32 | items ..             |
//!            | 1    | 4      | 4     | length bytes         |
//!
//!   kind 1   head      one item: cluster, applied entry, revision, compacted revision, state hash, membership, alarms
//!        2   members   each: id, encoded `MemberRow`; id 0: `ClusterRow`
//!        3   leases    each: id, time to live, what was left of it at the last checkpoint
//!        4   records   each: one change of a key, in the order of revisions
//!        5   end       one item: how many members, leases and records there were
//! ```
//!
//! Kinds come in this order, and a kind without items has no block. Fixed numbers are little-endian. Items are in postcard's
//! format, and no number in it depends on the word size. The crc continues from block to block, over kind, length and items, and
//! starts with magic and version. So a block that is missing, duplicated or from another file is detected. A block ends with the
//! item that brings it to 32 KiB, so that equal states give equal bytes.
//!
//! The file of an empty store begins `53 6f 6c 64 65 72 53 6e  01 00 00 00  01 ..`. There are complete files in
//! `tests/data/*/snapshot`.
//!
//! - A snapshot is exactly the state as of one applied entry, whatever is written and compacted while it is read.
//! - The length is that of etcd's snapshots, whose tools look for a sha256 only at the end of such a file. The zeros are missing in
//!   snapshots of older builds.
//! - The stream has everything except the sha256, which the sender appends, as in etcd. A file of all the bytes received, in
//!   order, is complete, and can be verified by itself.
//! - Writers and readers hold at most one block in memory, and the leases.
//! - Compacted records are left out, even if they are still in the database.
//! - Keys of the cluster itself, such as invitations, are included only if the CA is saved as well (`Content`), since they are
//!   useless without it.
//! - There are no secret keys in a snapshot, except those that clients keep in the store. On request, the cluster's CA is saved
//!   to a file beside it (`peer::AuthorityCopy`). Builds that do not know that file ignore it.
//!
//! Not here: sockets, threads, access control, and what else is in a data directory beside log and database.

mod error;
mod format;
mod offline;
mod own_keys;
mod read;
mod restore;
mod write;

pub use error::SnapshotError;
pub use format::{Head, VERSION};
pub use offline::{NewFile, replay, save_offline, stored};
pub use own_keys::{Looked, OwnKey, OwnKeys, count_keys, look, read_prefix};
pub use read::{Block, Reader, Summary, members, verify};
pub use restore::{RestoreOptions, Restored, forget_unfinished, make_log, restore};
pub use write::{Content, SnapshotCursor, estimate_bytes, next_piece};
