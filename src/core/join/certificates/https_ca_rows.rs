//! Encodes and decodes the *rows*, hidden keys in the store, that record a theft and the new
//! certificate authority (CA) for HTTPS. `https_ca` acts on them.
//!
//! ```text
//!   ~stolen.MEMBER   (empty)                                       MEMBER's SD card was stolen
//!   ~ca              {"cluster":"8e9e..","certificate":"3082.."}   the current CA
//!   ~guest.RANDOM    4f1c..                                        a guest secret
//! ```
//!
//! The rows are stored among the access tokens, so they arrive as `TokenRow`s. The member table
//! reads the guest secrets.

use serde::{Deserialize, Serialize};
use solder_base::secret::random_secret;
use solder_base::types::reserved::{ACCESS_PREFIX, CA_ROW, GUEST_SECRET_PREFIX, STOLEN_PREFIX};
use solder_base::types::{Bytes, ClusterId, LeaseId, NodeId, TxnOp, hex};
use solder_engine::storage::token_feed::TokenRow;
use solder_event_loop::internal_keys::{decode_hex, put};

/// The row `~ca`.
#[derive(Default, Serialize, Deserialize)]
struct HttpsCaRow {
    cluster: String,
    /// If not empty, a request for a new CA, like `~stolen.MEMBER`. It is read, but never written.
    #[serde(default, skip_serializing)]
    wanted: String,
    /// Hex-encoded DER.
    #[serde(default)]
    certificate: String,
}

impl HttpsCaRow {
    /// Ignores a `~ca` row that was copied along with another cluster's data.
    fn find(rows: &[TokenRow], cluster_ids: &[String]) -> Option<HttpsCaRow> {
        let stored = rows.iter().find(|row| row.name == CA_ROW)?;
        let row: HttpsCaRow = serde_json::from_slice(&stored.value).ok()?;
        if cluster_ids.contains(&row.cluster) { Some(row) } else { None }
    }
}

/// The decoded rows.
#[derive(Clone, Debug, Default)]
pub(super) struct HttpsCa {
    /// The current CA certificate, DER. Empty if the members' CA also signs the HTTPS certificates.
    pub(super) certificate: Bytes,
    /// The members whose SD cards may hold the current CA's key.
    pub(super) stolen: Vec<NodeId>,
}

impl HttpsCa {
    /// `cluster_ids` holds the IDs of this cluster and of the cluster that it was restored from.
    pub(super) fn read(rows: &[TokenRow], cluster_ids: &[String]) -> HttpsCa {
        let row = HttpsCaRow::find(rows, cluster_ids).unwrap_or_default();
        let certificate = decode_hex(&row.certificate).unwrap_or_default().into();

        let mut stolen: Vec<NodeId> = rows.iter().filter_map(stolen_member).collect();
        if !row.wanted.is_empty() {
            // The request does not name the removed member. No member has this ID.
            stolen.push(NodeId(0));
        }
        HttpsCa { certificate, stolen }
    }
}

fn stolen_member(row: &TokenRow) -> Option<NodeId> {
    let id = row.name.strip_prefix(STOLEN_PREFIX)?;
    u64::from_str_radix(id, 16).ok().map(NodeId)
}

pub(super) fn stolen_key(member: NodeId) -> String {
    format!("{ACCESS_PREFIX}{STOLEN_PREFIX}{member}")
}

pub(super) fn put_ca(cluster: ClusterId, ca: &[u8]) -> TxnOp {
    let row =
        HttpsCaRow { cluster: cluster.to_string(), certificate: hex(ca), ..HttpsCaRow::default() };
    let value = serde_json::to_vec(&row).expect("a row of strings serializes");
    put(format!("{ACCESS_PREFIX}{CA_ROW}"), value.into(), LeaseId::NONE)
}

/// Each secret has its own row, so that concurrent writes cannot lose a secret.
pub(super) fn put_new_guest_secret() -> TxnOp {
    let key = format!("{ACCESS_PREFIX}{GUEST_SECRET_PREFIX}{}", hex(random_secret()));
    put(key, hex(random_secret()).into_bytes().into(), LeaseId::NONE)
}
