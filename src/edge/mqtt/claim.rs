//! Decides which topic prefix this cluster uses when several clusters share a broker.
//!
//! Each cluster generates a random *owner ID* and keeps it in its store. The retained message `solder/cluster` holds
//! the owner ID of the cluster that owns the prefix `solder`. Any other cluster switches to a prefix with digits of its
//! own ID, such as `solder-1a2b`. It keeps that prefix unless it finds another cluster there.
//!
//! If two clusters start at the same moment, both find no owner and both publish their own ID. The last ID wins,
//! because the broker delivers the messages to both clusters in the same order.
//!
//! The cluster ID cannot serve as the owner ID. As in etcd, it depends only on the URLs and the token, so boards with
//! default settings have the same cluster ID.
//!
//! A copied SD card has the same owner ID. So the key `mqtt/origin/<member>` records the hardware and the name of each
//! publishing board. If both have changed, the data is a copy and gets a new owner ID. A renamed board, or a card in a
//! replacement board, keeps the ID.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use solder_base::types::{Bytes, Error, KeyRange, LeaseId, Revision, TxnOp, TxnRequest};
use solder_control::device::txn::{if_unchanged, put};
use solder_node::member::{Cluster, Hardware};

use super::{publication::Message, session::Session, topics::Topics};

/// Holds the owner ID and the prefix, separated by a space.
const KEY: &str = "mqtt/cluster";

/// Followed by a member ID. Holds the hardware ID and the name of that board, separated by a space.
const ORIGIN: &str = "mqtt/origin/";

const PREFIX: &str = "solder";

/// How long another cluster may take from finding no owner to publishing its own ID.
const SETTLE: Duration = Duration::from_secs(1);

/// Identifies this machine, and the data directory on it.
pub(super) fn hardware_id(data_dir: &Path) -> String {
    let path = data_dir.canonicalize().unwrap_or_default();
    let origin = [&Hardware::here().mark(0)[..], path.as_os_str().as_encoded_bytes()].concat();
    format!("{:08x}", crc32fast::hash(&origin))
}

/// A cluster's owner ID, and the topic prefix that the cluster uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) mark: String,
    pub(super) prefix: String,
}

impl Claim {
    /// Generates a random owner ID, with the default prefix.
    pub(super) fn new() -> Claim {
        Claim { mark: format!("{:016x}", fastrand::u64(..)), prefix: PREFIX.to_owned() }
    }

    /// Reads the claim from the store. Creates one if there is none or if the data is a copy, which needs a quorum.
    pub(super) async fn of_cluster(cluster: &Cluster, hardware: &str) -> Result<Claim, Error> {
        let origin_key = Bytes::from(&*format!("{ORIGIN}{}", cluster.id()));
        let origin = format!("{hardware} {}", cluster.name());
        loop {
            let (rows, _) = cluster.read_here(KeyRange::single(KEY.as_bytes())).await?;
            let (origins, _) = cluster.read_here(KeyRange::single(origin_key.clone())).await?;
            let stored_origin = origins.first().map(|row| String::from_utf8_lossy(&row.value));
            let is_copy = stored_origin.as_ref().and_then(|text| text.split_once(' ')).is_some_and(
                |(old_hardware, old_name)| old_hardware != hardware && old_name != cluster.name(),
            );
            let is_origin_current = stored_origin.as_deref() == Some(&*origin);
            let mut writes = vec![put(origin_key.clone(), &*origin, LeaseId::NONE)];
            match rows.first().and_then(|row| Claim::parse(&row.value)).filter(|_| !is_copy) {
                // Without a quorum, the origin cannot be updated now.
                Some(claim) if is_origin_current || !cluster.is_current() => return Ok(claim),
                Some(_) => {}
                None => writes.push(Claim::new().put()),
            }
            // Another board may have written a claim that this board has not seen yet.
            let revision = rows.first().map_or(Revision(0), |row| row.rev.main);
            if cluster.txn(if_unchanged(KEY.into(), revision, writes)).await?.succeeded && is_copy {
                log::warn!(
                    "MQTT: this board has a copy of another board's data, so it takes a new identity at the broker"
                );
            }
        }
    }

    /// Writes the claim to the store.
    pub(super) async fn keep(&self, cluster: &Cluster) -> Result<(), Error> {
        cluster.txn(TxnRequest { success: vec![self.put()], ..TxnRequest::default() }).await.map(drop)
    }

    fn text(&self) -> String {
        format!("{} {}", self.mark, self.prefix)
    }

    fn put(&self) -> TxnOp {
        put(KEY.into(), &*self.text(), LeaseId::NONE)
    }

    /// Returns `None` if the value is invalid, which means that another program wrote the key.
    fn parse(value: &[u8]) -> Option<Claim> {
        let (mark, prefix) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        let is_mark = mark.len() == 16 && mark.bytes().all(|byte| byte.is_ascii_hexdigit());
        let claim = Claim { mark: mark.to_owned(), prefix: prefix.to_owned() };
        let is_prefix = claim.prefixes().any(|known| known == prefix);
        (is_mark && is_prefix).then_some(claim)
    }

    /// The prefixes that this cluster may use, in the order in which it tries them.
    fn prefixes(&self) -> impl Iterator<Item = String> {
        let digits =
            [4, 8, 16].map(|digits| format!("{PREFIX}-{}", self.mark.get(..digits).unwrap_or(&self.mark)));
        [PREFIX.to_owned()].into_iter().chain(digits)
    }

    /// Returns the claim with the next prefix to try, after another cluster was found at this one.
    pub(super) fn next(&self) -> Claim {
        let prefix = self.prefixes().skip_while(|prefix| *prefix != self.prefix).nth(1);
        Claim { mark: self.mark.clone(), prefix: prefix.unwrap_or(PREFIX.to_owned()) }
    }

    /// Tells whether this is the owner ID of another cluster.
    pub(super) fn is_foreign(&self, mark: &[u8]) -> bool {
        !mark.is_empty() && mark != self.mark.as_bytes()
    }

    /// Publishes the owner ID if the prefix has no owner yet. Returns false if it belongs to another cluster. The
    /// session stays subscribed, so it receives later changes of the owner.
    pub(super) async fn establish(&self, session: &mut Session, topics: &Topics) -> Result<bool, String> {
        let topic = topics.cluster();
        let mut mark = Vec::new();
        session.read(std::slice::from_ref(&topic), |received| mark = received.text).await?;
        if mark.is_empty() {
            session.publish(&[Message { topic, text: self.mark.clone() }]).await?;
            session.hear_until(Instant::now() + SETTLE, |received| mark = received.text).await?;
        }
        Ok(!self.is_foreign(&mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_one_after_the_other() {
        let mut claim = Claim::parse(b"1a2b3c4d5e6f7081 solder").expect("a claim");
        let mut seen = Vec::new();
        for _ in 0..5 {
            seen.push(claim.prefix.clone());
            assert_eq!(Claim::parse(claim.text().as_bytes()), Some(claim.clone()));
            claim = claim.next();
        }
        assert_eq!(seen, ["solder", "solder-1a2b", "solder-1a2b3c4d", "solder-1a2b3c4d5e6f7081", "solder"]);
        for text in ["", "1a2b3c4d5e6f7081", "1a2b3c4d5e6f7081 solder-0000", "1a2b solder"] {
            assert_eq!(Claim::parse(text.as_bytes()), None, "{text}");
        }
    }
}
