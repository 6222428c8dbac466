//! The fuzz targets: what must hold for any bytes from outside. `fuzz/fuzz_targets` and
//! `tests/project/fuzz` run them.
//!
//! A target panics if the tested code panics or contradicts itself.

mod disk;
mod etcd;
mod http;
#[cfg(feature = "grpc")]
mod http2;
mod json;
mod peer;
mod raft;
mod txn;

use solder_base::types::Command;

pub use self::disk::{snapshot_stream, wal_records};
pub use self::etcd::etcd_snapshot;
pub use self::http::{http_chunked, http_head};
#[cfg(feature = "grpc")]
pub use self::http2::http2_authority;
pub use self::json::{json_bodies, proto_messages};
pub use self::peer::{peer_frames, peer_greeting};
pub use self::raft::raft_step;
pub use self::txn::txn_text;

pub type Target = fn(&[u8]);

/// All targets, with the names of their corpora.
#[allow(dead_code, reason = "each binary in `fuzz_targets` uses only its own target")]
pub const ALL: &[(&str, Target)] = &[
    ("http_head", http_head),
    ("http_chunked", http_chunked),
    #[cfg(feature = "grpc")]
    ("http2_authority", http2_authority),
    ("json_bodies", json_bodies),
    ("proto_messages", proto_messages),
    ("wal_records", wal_records),
    ("snapshot_stream", snapshot_stream),
    ("etcd_snapshot", etcd_snapshot),
    ("command_decode", command_decode),
    ("peer_greeting", peer_greeting),
    ("peer_frames", peer_frames),
    ("raft_step", raft_step),
    ("txn_text", txn_text),
];

/// Decodes a command. Once encoded, it must be decoded as the same command.
pub fn command_decode(data: &[u8]) {
    if let Ok(command) = Command::decode(data) {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    }
}
