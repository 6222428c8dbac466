//! Solder stores its own data, such as invitations, below `/_solder/`. Clients must not be able to
//! read or change these private keys.
//!
//! A request for only private keys is denied. A request for a wider range behaves as if the private
//! keys did not exist.
//!
//! An invitation permits a new board to join the cluster. This module has the setup that its two
//! submodules share.

mod ranges;
mod routes;

use serde_json::{Value, json};
use test_support::client::b64;

use super::client::items;
use super::fixture::ApiFixture;

/// Ordinary keys that sort just before and after the private keys, in the order of their creation.
const PUBLIC_KEYS: [&str; 6] = ["/_solder0", "a", "/_solder", "/_solder.", "/A", "b"];

/// Starts a server with one private key, an invitation at revision 2, and then `PUBLIC_KEYS`.
fn server_with_private_key() -> ApiFixture {
    let server = ApiFixture::with_invitation();
    for (index, key) in PUBLIC_KEYS.iter().enumerate() {
        // Give each key a different value and version, so that every sort order is unambiguous.
        for _ in 0..=index {
            server.put(key, &(9 - index).to_string());
        }
    }
    server
}

/// Returns whether the invitation still exists and is unused. The JSON omits a count of zero.
fn invitation_is_intact(server: &ApiFixture) -> bool {
    let response = server.call("/v3/cluster/invite/list", "{}");
    matches!(items(&response["invites"]), [invitation] if invitation.get("used").is_none())
}

/// As in etcd, the end `"\0"` means that the range has no upper bound.
fn key_range(start: &str, end: &str) -> Value {
    json!({"key": b64(start.as_bytes()), "range_end": b64(end.as_bytes())})
}

fn all_keys() -> Value {
    key_range("\0", "\0")
}
