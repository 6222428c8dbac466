//! The fuzz targets: what must hold for any bytes from outside. `fuzz/fuzz_targets` and
//! `tests/project/fuzz` run them.
//!
//! A target panics if the tested code panics or contradicts itself.

mod consul;
mod dbus;
mod disk;
mod dns;
mod etcd;
mod http;
#[cfg(feature = "grpc")]
mod http2;
mod json;
mod mdns;
mod mqtt;
mod peer;
mod pigpio;
mod raft;
mod txn;

use solder_base::types::Command;

pub use self::consul::consul_filter;
pub use self::dbus::dbus_message;
pub use self::disk::{snapshot_stream, wal_records};
pub use self::dns::dns_query;
pub use self::etcd::etcd_snapshot;
pub use self::http::{http_chunked, http_head};
#[cfg(feature = "grpc")]
pub use self::http2::http2_authority;
pub use self::json::{json_bodies, proto_messages};
pub use self::mdns::mdns_packet;
pub use self::mqtt::{mqtt_message, mqtt_stream};
pub use self::peer::{peer_frames, peer_greeting};
pub use self::pigpio::pigpio_session;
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
    ("consul_filter", consul_filter),
    ("dbus_message", dbus_message),
    ("dns_query", dns_query),
    ("mdns_packet", mdns_packet),
    ("mqtt_message", mqtt_message),
    ("mqtt_stream", mqtt_stream),
    ("pigpio_session", pigpio_session),
];

/// Decodes a command. Once encoded, it must be decoded as the same command.
pub fn command_decode(data: &[u8]) {
    if let Ok(command) = Command::decode(data) {
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
    }
}
