//! Decodes the rows that members use to agree on a new HTTPS CA. See `https_ca` for the protocol.

use serde::{Deserialize, Serialize};
use solder_base::types::{Bytes, NodeId};

use crate::engine::internal_keys::decode_hex;
use crate::threads::token_feed::TokenRow;

/// The name prefix of these rows.
pub(super) const CA_ROW: &str = "~ca";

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

/// The decoded state of all `~ca` rows.
#[derive(Clone, Debug, Default)]
pub(super) struct HttpsCa {
    pub(super) row: HttpsCaRow,
    pub(super) certificate: Bytes,
    /// For each member id, the request number (`HttpsCaRow::wanted`) that the member has agreed to.
    agreed: Vec<(String, Bytes)>,
}

impl HttpsCa {
    /// Ignores a `~ca` row that was copied along with another cluster's data.
    pub(super) fn read(rows: &[TokenRow], cluster_ids: &[String]) -> HttpsCa {
        let row = rows.iter().find(|row| row.name == CA_ROW);
        let row = row.and_then(|row| serde_json::from_slice::<HttpsCaRow>(&row.value).ok());
        let row = row.filter(|row| cluster_ids.contains(&row.cluster)).unwrap_or_default();
        let certificate = decode_hex(&row.certificate);
        let agreed = rows.iter().filter_map(|row| {
            Some((row.name.strip_prefix(CA_ROW)?.strip_prefix('.')?.to_owned(), row.value.clone()))
        });
        HttpsCa {
            certificate: certificate.unwrap_or_default().into(),
            agreed: agreed.collect(),
            row,
        }
    }

    pub(super) fn has_agreed(&self, member: NodeId) -> bool {
        let member = member.to_string();
        self.agreed
            .iter()
            .any(|(id, wanted)| *id == member && wanted[..] == *self.row.wanted.as_bytes())
    }
}
