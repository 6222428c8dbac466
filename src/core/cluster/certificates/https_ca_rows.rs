//! Decodes the *rows*, hidden keys in the store, with which members agree to replace the
//! certificate authority (CA) for HTTPS. `https_ca` writes them and acts on them.
//!
//! ```text
//!   ~ca           {"cluster":"8e9e..","wanted":"4f1c..","certificate":""}   a request is open
//!   ~ca.MEMBER    4f1c..                                                    MEMBER agrees to it
//! ```
//!
//! The rows are stored among the access tokens, so they arrive as `TokenRow`s.

use serde::{Deserialize, Serialize};
use solder_base::types::reserved::CA_ROW;
use solder_base::types::{Bytes, NodeId};

use crate::engine::internal_keys::decode_hex;
use crate::threads::token_feed::TokenRow;

/// The row `~ca`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HttpsCaRow {
    pub(super) cluster: String,
    /// A random number that identifies a pending request for a new CA. Empty if there is no
    /// request.
    #[serde(default)]
    pub(super) wanted: String,
    /// The current CA certificate as hex-encoded DER. Empty if the members' CA also signs the HTTPS
    /// certificates.
    #[serde(default)]
    pub(super) certificate: String,
}

impl HttpsCaRow {
    /// Ignores a `~ca` row that was copied along with another cluster's data.
    fn find(rows: &[TokenRow], cluster_ids: &[String]) -> Option<HttpsCaRow> {
        let stored = rows.iter().find(|row| row.name == CA_ROW)?;
        let row: HttpsCaRow = serde_json::from_slice(&stored.value).ok()?;
        if cluster_ids.contains(&row.cluster) { Some(row) } else { None }
    }
}

/// A row `~ca.MEMBER`, with which a member agrees to a request.
#[derive(Clone, Debug)]
struct Agreement {
    member: String,
    /// The value of `HttpsCaRow::wanted` that the member has seen.
    request_id: Bytes,
}

impl Agreement {
    fn from_row(row: &TokenRow) -> Option<Agreement> {
        let member = row.name.strip_prefix(CA_ROW)?.strip_prefix('.')?;
        Some(Agreement { member: member.to_owned(), request_id: row.value.clone() })
    }
}

/// The decoded state of all `~ca` rows.
#[derive(Clone, Debug, Default)]
pub(super) struct HttpsCa {
    pub(super) row: HttpsCaRow,
    /// `row.certificate` as DER.
    pub(super) certificate: Bytes,
    agreements: Vec<Agreement>,
}

impl HttpsCa {
    /// `cluster_ids` holds the IDs of this cluster and of the cluster that it was restored from.
    pub(super) fn read(rows: &[TokenRow], cluster_ids: &[String]) -> HttpsCa {
        let row = HttpsCaRow::find(rows, cluster_ids).unwrap_or_default();
        let certificate = decode_hex(&row.certificate).unwrap_or_default().into();
        let agreements = rows.iter().filter_map(Agreement::from_row).collect();
        HttpsCa { row, certificate, agreements }
    }

    /// Returns whether `member` has agreed to the pending request.
    pub(super) fn has_agreed(&self, member: NodeId) -> bool {
        let member = member.to_string();
        let request_id = self.row.wanted.as_bytes();
        self.agreements
            .iter()
            .any(|agreement| agreement.member == member && agreement.request_id[..] == *request_id)
    }
}
