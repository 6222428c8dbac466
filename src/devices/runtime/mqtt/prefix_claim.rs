//! Decides which topic prefix this cluster uses when several clusters share a broker.
//!
//! Each cluster generates a random *owner ID* and keeps it in its store. The retained message
//! `solder/cluster` holds the owner ID of the cluster that owns the prefix `solder`. Any other
//! cluster switches to a prefix with digits of its own ID, such as `solder-1a2b`. It keeps that
//! prefix unless it finds another cluster there.
//!
//! If two clusters start at the same moment, both find no owner and both publish their own ID. The
//! last ID wins, because the broker delivers the messages to both clusters in the same order.
//!
//! The cluster ID cannot serve as the owner ID. As in etcd, it depends only on the URLs and the
//! token, so boards with default settings have the same cluster ID.
//!
//! A copied SD card has the same owner ID. So the key `mqtt/origin/<member>` records the hardware
//! and the name of each publishing board. If both have changed, the data is a copy and gets a new
//! owner ID. A renamed board, or a card in a replacement board, keeps the ID.

use std::path::Path;
use std::slice;
use std::time::{Duration, Instant};

use solder_base::types::txn::{if_unchanged, put};
use solder_base::types::{Bytes, Error, KeyRange, LeaseId, Revision, TxnOp, TxnRequest};
use solder_datadir::board::Hardware;
use solder_member::Cluster;

use super::error::SessionError;
use super::reconciler::Message;
use super::session::BrokerSession;
use super::topics::Topics;

/// Holds the owner ID and the prefix, separated by a space.
const CLAIM_KEY: &str = "mqtt/cluster";

/// Followed by a member ID. Holds the hardware ID and the name of that board, separated by a space.
const ORIGIN_KEY_PREFIX: &str = "mqtt/origin/";

const DEFAULT_PREFIX: &str = "solder";

/// The length of an owner ID, which is 64 bits in hexadecimal.
const OWNER_ID_DIGITS: usize = 16;

/// How many digits of the owner ID the other prefixes have. Short prefixes are tried first.
const PREFIX_DIGITS: [usize; 3] = [4, 8, OWNER_ID_DIGITS];

/// How long another cluster may take from finding no owner to publishing its own ID.
const RACE_WINDOW: Duration = Duration::from_secs(1);

/// Tells whether a cluster could have this topic prefix.
pub(super) fn is_prefix(level: &str) -> bool {
    let Some(suffix) = level.strip_prefix(DEFAULT_PREFIX) else { return false };
    let is_owner_id = |digits: &str| {
        PREFIX_DIGITS.contains(&digits.len()) && digits.bytes().all(|it| it.is_ascii_hexdigit())
    };
    suffix.is_empty() || suffix.strip_prefix('-').is_some_and(is_owner_id)
}

/// Identifies this machine, and the data directory on it.
pub(super) fn hardware_id(data_dir: &Path) -> String {
    let path = data_dir.canonicalize().unwrap_or_default();
    let fingerprint = Hardware::detect().fingerprint(0);

    let origin = [&fingerprint[..], path.as_os_str().as_encoded_bytes()].concat();
    format!("{:08x}", crc32fast::hash(&origin))
}

/// How the stored origin of this member compares with the board that it now runs on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OriginStatus {
    Current,
    /// The origin is missing or invalid, or only one of the hardware and the name has changed.
    Outdated,
    /// Both have changed, so the data was copied from another board.
    Copied,
}

/// A cluster's owner ID, and the topic prefix that the cluster uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PrefixClaim {
    pub(super) owner_id: String,
    pub(super) prefix: String,
}

impl PrefixClaim {
    /// Generates a random owner ID, with the default prefix.
    pub(super) fn generate() -> PrefixClaim {
        PrefixClaim {
            owner_id: format!("{:016x}", fastrand::u64(..)),
            prefix: DEFAULT_PREFIX.to_owned(),
        }
    }

    /// Reads the claim from the store. Creates one if there is none or if the data is a copy, which
    /// needs a quorum.
    ///
    /// The loop ends when the stored claim is valid, and this board's origin key is up to date or
    /// cannot be written now. Otherwise it writes what is missing and reads again, because another
    /// board may have written first.
    pub(super) async fn load_or_create(
        cluster: &Cluster,
        hardware_id: &str,
    ) -> Result<PrefixClaim, Error> {
        let origin_key = Bytes::from(&*format!("{ORIGIN_KEY_PREFIX}{}", cluster.id()));
        let origin = format!("{hardware_id} {}", cluster.name());

        loop {
            let (rows, _) = cluster.read_local(KeyRange::single(CLAIM_KEY.as_bytes())).await?;
            let (origins, _) = cluster.read_local(KeyRange::single(origin_key.clone())).await?;

            let status = match origins.first().map(|row| String::from_utf8_lossy(&row.value)) {
                Some(stored) if stored == origin => OriginStatus::Current,
                Some(stored) if is_other_origin(&stored, hardware_id, &cluster.name()) => {
                    OriginStatus::Copied
                }
                _ => OriginStatus::Outdated,
            };

            let valid_claim = match rows.first() {
                Some(row) if status != OriginStatus::Copied => PrefixClaim::decode(&row.value),
                _ => None,
            };

            let mut writes = vec![put(origin_key.clone(), origin.as_str(), LeaseId::NONE)];
            match valid_claim {
                Some(claim) if status == OriginStatus::Current => return Ok(claim),
                // Without a quorum, the origin cannot be updated now.
                Some(claim) if !cluster.is_current() => return Ok(claim),
                Some(_) => {}
                None => writes.push(PrefixClaim::generate().put_op()),
            }

            // Another board may have written a claim that this board has not seen yet.
            let revision = rows.first().map_or(Revision(0), |row| row.rev.main);
            let response = cluster.txn(if_unchanged(CLAIM_KEY.into(), revision, writes)).await?;
            if response.succeeded && status == OriginStatus::Copied {
                log::warn!(
                    "MQTT: this board has a copy of another board's data, so it takes a new \
                     identity at the broker"
                );
            }
        }
    }

    /// Writes the claim to the store.
    pub(super) async fn save(&self, cluster: &Cluster) -> Result<(), Error> {
        let request = TxnRequest { success: vec![self.put_op()], ..TxnRequest::default() };
        cluster.txn(request).await?;
        Ok(())
    }

    /// Publishes the owner ID if the prefix has no owner yet. Returns false if it belongs to
    /// another cluster. The session stays subscribed, so it receives later changes of the owner.
    pub(super) async fn try_acquire(
        &self,
        session: &mut BrokerSession,
        topics: &Topics,
    ) -> Result<bool, SessionError> {
        let topic = topics.owner();
        let mut owner_id = Vec::new();
        session
            .read_retained(slice::from_ref(&topic), |message| owner_id = message.payload)
            .await?;

        if owner_id.is_empty() {
            session.publish(&[Message { topic, payload: self.owner_id.clone() }]).await?;

            // Another cluster may be doing the same. The ID that arrives last wins.
            let deadline = Instant::now() + RACE_WINDOW;
            session.receive_until(deadline, |message| owner_id = message.payload).await?;
        }

        Ok(!self.is_other_owner(&owner_id))
    }

    /// Returns true if this is the owner ID of another cluster.
    pub(super) fn is_other_owner(&self, owner_id: &[u8]) -> bool {
        !owner_id.is_empty() && owner_id != self.owner_id.as_bytes()
    }

    /// Returns the claim with the next prefix to try, after another cluster was found at this one.
    /// After the last prefix comes the first again.
    pub(super) fn with_next_prefix(&self) -> PrefixClaim {
        let candidates = self.candidate_prefixes();
        let next = match candidates.iter().position(|prefix| *prefix == self.prefix) {
            Some(current) => (current + 1) % candidates.len(),
            None => 0,
        };

        PrefixClaim { owner_id: self.owner_id.clone(), prefix: candidates[next].clone() }
    }

    /// Returns the prefixes that this cluster may use, in the order in which it tries them.
    fn candidate_prefixes(&self) -> Vec<String> {
        let mut prefixes = vec![DEFAULT_PREFIX.to_owned()];
        for count in PREFIX_DIGITS {
            let digits = self.owner_id.get(..count).unwrap_or(&self.owner_id);
            prefixes.push(format!("{DEFAULT_PREFIX}-{digits}"));
        }
        prefixes
    }

    fn encode(&self) -> String {
        format!("{} {}", self.owner_id, self.prefix)
    }

    fn put_op(&self) -> TxnOp {
        put(CLAIM_KEY.into(), &*self.encode(), LeaseId::NONE)
    }

    /// Returns `None` if the value is invalid, which means that another program wrote the key.
    fn decode(value: &[u8]) -> Option<PrefixClaim> {
        let (owner_id, prefix) = str::from_utf8(value).ok()?.split_once(' ')?;
        let is_hexadecimal = owner_id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if owner_id.len() != OWNER_ID_DIGITS || !is_hexadecimal {
            return None;
        }

        let claim = PrefixClaim { owner_id: owner_id.to_owned(), prefix: prefix.to_owned() };
        if !claim.candidate_prefixes().contains(&claim.prefix) {
            return None;
        }

        Some(claim)
    }
}

/// Returns true if a stored origin names both other hardware and another board.
fn is_other_origin(stored: &str, hardware_id: &str, board: &str) -> bool {
    let Some((stored_hardware_id, stored_board)) = stored.split_once(' ') else { return false };
    stored_hardware_id != hardware_id && stored_board != board
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_longer_prefixes_and_then_starts_again() {
        let mut claim = PrefixClaim::decode(b"1a2b3c4d5e6f7081 solder").expect("a claim");

        let mut seen = Vec::new();
        for _ in 0..5 {
            seen.push(claim.prefix.clone());
            assert_eq!(PrefixClaim::decode(claim.encode().as_bytes()), Some(claim.clone()));
            claim = claim.with_next_prefix();
        }

        assert_eq!(
            seen,
            ["solder", "solder-1a2b", "solder-1a2b3c4d", "solder-1a2b3c4d5e6f7081", "solder"]
        );
    }

    #[test]
    fn rejects_invalid_claims() {
        for text in ["", "1a2b3c4d5e6f7081", "1a2b3c4d5e6f7081 solder-0000", "1a2b solder"] {
            assert_eq!(PrefixClaim::decode(text.as_bytes()), None, "{text}");
        }
    }
}
