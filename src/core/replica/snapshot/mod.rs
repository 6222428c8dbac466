//! Snapshots: saves the content of a store to a file, and restores it. The format is the same on
//! every board.
//!
//! ```text
//!   store --begin, next_chunk--> stream .. sha256 = file --verify--> summary
//!                                                     \--restore--> data directory
//!   data directory --save_offline--> file
//!   damaged data directory --Salvage--> a new store, or a file
//!
//!   file     | "SolderSn" | version | blocks | zeros, up to a multiple of 512 | sha256 |
//!            | 8          | 4       | ..     | 0 to 511                       | 32     |
//!
//!   block    | kind | length | crc32 | items ..             |
//!            | 1    | 4      | 4     | length bytes         |
//!
//!   kind 1   head      one item: cluster, applied entry, revision, compacted revision,
//!                      state hash, membership, alarms
//!        2   members   each: id, encoded `MemberRow`; id 0: `ClusterRow`
//!        3   leases    each: id, time to live, what was left of it at the last checkpoint
//!        4   records   each: one change of a key, in the order of revisions
//!        5   end       one item: how many members, leases and records there were
//! ```
//!
//! Blocks appear in this order, and a kind without items has no block. Fixed-size numbers are
//! little-endian. Items are encoded with postcard, and nothing in them depends on the word size.
//! The CRC starts with the magic and version, and is chained from block to block over kind, length
//! and items. This detects a block that is missing, duplicated or from another file. A block ends
//! with the item that brings it to 32 KiB, so equal states give equal bytes.
//!
//! The sha256 covers everything before it. The file of an empty store begins
//! `53 6f 6c 64 65 72 53 6e  01 00 00 00  01 ..`. There are complete files in
//! `tests/data/*/snapshot`.
//!
//! - A snapshot is exactly the state as of one applied entry, whatever is written and compacted
//!   while it is read.
//! - The stream only ends once the store has passed an integrity check.
//! - The padding matches etcd's snapshots, because etcd's tools look for a sha256 only in a file of
//!   such a length. A reader also accepts a snapshot without padding.
//! - The stream has everything except the sha256, which the sender appends, as in etcd. So the
//!   received bytes form a complete file that can be verified on its own.
//! - Writers and readers hold at most one block in memory, and the leases.
//! - Compacted records are left out, even if they are still in the database.
//! - The cluster's internal keys, such as invitations, are useless without the CA. They are
//!   included only if the CA is saved as well (see `SnapshotScope`). Otherwise only the names of
//!   the access tokens are recorded.
//! - A snapshot contains no secret keys, except those that clients put in the store. On request,
//!   the cluster's CA is saved to a separate file next to it (`solder_peer::CaBackup`).
//! - A full backup is a snapshot behind an `envelope`, which readers verify and skip.
//!
//! The caller handles sockets, threads, access control, and all files in a data directory except
//! the WAL and database.

pub mod envelope;
mod error;
mod file_kind;
mod format;
mod inspect;
mod internal_keys;
mod offline;
mod offline_store;
mod omitted_tokens;
mod read;
mod restore;
mod salvage;
mod source;
mod store_builder;
mod write;

pub use error::SnapshotError;
pub use file_kind::FileKind;
pub use format::{Head, VERSION};
pub use inspect::{SnapshotExtract, count_keys, extract, extract_with, read_prefix};
pub use internal_keys::{InternalKey, InternalKeys};
pub use offline::{save_offline, stream_offline};
pub use offline_store::{OfflineStore, Replay, open_offline};
pub use omitted_tokens::omitted_tokens;
pub use read::{Block, BlockReader, SnapshotSummary, members, verify};
pub use restore::{RestoreOptions, RestoreReport, create_wal, restore};
pub use salvage::{Salvage, entries_after};
pub use source::BlockSource;
pub use write::{SnapshotCursor, SnapshotScope, next_chunk};
