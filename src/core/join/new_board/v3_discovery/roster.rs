//! Selects a cluster's founders from the keys of a v3 discovery token. The founders are the first
//! members to register, so every member arrives at the same list.

use solder_base::types::{Bytes, NodeId};
use solder_client::rpc::KeyValue;
use solder_datadir::board::InitialCluster;

use super::V3DiscoveryError;
use crate::new_board::decision::RegisteredBoard;

/// This member's registration. Its key depends only on the peer URLs and the token, so a member
/// that restarts keeps its place.
pub(super) struct OwnEntry {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    name: String,
}

impl OwnEntry {
    pub(super) fn new(prefix: &str, id: NodeId, name: &str, peer_urls: &[String]) -> OwnEntry {
        let pairs: Vec<String> = peer_urls.iter().map(|url| format!("{name}={url}")).collect();
        OwnEntry {
            key: format!("{prefix}members/{id}").into_bytes().into(),
            value: pairs.join(",").into_bytes().into(),
            name: name.to_owned(),
        }
    }
}

pub(super) struct Roster {
    size: usize,
    /// The lease of the size key, or 0.
    pub(super) lease: i64,
    /// The first `size` registrations, in order.
    entries: Vec<KeyValue>,
}

impl Roster {
    /// `kvs` are all keys under `prefix`.
    pub(super) fn new(prefix: &str, mut kvs: Vec<KeyValue>) -> Result<Roster, V3DiscoveryError> {
        let key = format!("{prefix}_config/size");
        let Some(size_kv) = kvs.iter().find(|kv| kv.key[..] == *key.as_bytes()) else {
            return Err(V3DiscoveryError::NoSize { key });
        };
        let lease = size_kv.lease;
        let size = match String::from_utf8_lossy(&size_kv.value).trim().parse() {
            Ok(size @ 1..) => size,
            _ => return Err(V3DiscoveryError::BadSize { key }),
        };

        let members = format!("{prefix}members/");
        kvs.retain(|kv| kv.key.starts_with(members.as_bytes()));
        kvs.sort_by_key(|kv| kv.create_revision);
        kvs.truncate(size);
        Ok(Roster { size, lease, entries: kvs })
    }

    pub(super) fn lists(&self, own: &OwnEntry) -> bool {
        self.entries.iter().any(|kv| kv.key == own.key)
    }

    /// Fails if this member cannot be a founder, so that it does not take a founder's place.
    pub(super) fn check_admits(&self, own: &OwnEntry) -> Result<(), V3DiscoveryError> {
        if self.entries.len() == self.size && !self.lists(own) {
            return Err(V3DiscoveryError::Full { size: self.size });
        }

        let mut others = self.entries.iter().filter(|kv| kv.key != own.key);
        if others.any(|kv| parse(kv).name == own.name) {
            return Err(V3DiscoveryError::Duplicate { what: format!("name {:?}", own.name) });
        }
        Ok(())
    }

    /// Returns the founders, or `None` while some are missing.
    pub(super) fn founders(
        &self,
        own: &OwnEntry,
    ) -> Result<Option<InitialCluster>, V3DiscoveryError> {
        let duplicate = |what| Err(V3DiscoveryError::Duplicate { what });
        self.check_admits(own)?;

        let mut founders = InitialCluster::new();
        for kv in &self.entries {
            let RegisteredBoard { name, urls, .. } = parse(kv);
            let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
            if name.is_empty() || urls.is_empty() {
                return Err(V3DiscoveryError::BadRegistration {
                    key: kv.key.escape_ascii().to_string(),
                });
            }

            // A member with the same URLs has the same key, and has overwritten this member's entry.
            if kv.key == own.key && name != own.name {
                return duplicate(format!("peer URL {}", urls[0]));
            }
            if let Some(url) = founders.values().flatten().find(|url| urls.contains(url)) {
                return duplicate(format!("peer URL {url}"));
            }
            if founders.insert(name.clone(), urls).is_some() {
                return duplicate(format!("name {name:?}"));
            }
        }
        Ok((founders.len() == self.size).then_some(founders))
    }

    pub(super) fn progress(&self) -> String {
        let names: Vec<String> = self.entries.iter().map(|kv| parse(kv).name).collect();
        format!(
            "{} of {} members have registered with the discovery token: {names:?}",
            names.len(),
            self.size
        )
    }
}

fn parse(kv: &KeyValue) -> RegisteredBoard {
    RegisteredBoard::parse(String::new(), String::from_utf8_lossy(&kv.value).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decides for the member `b`, whose ID is 2. `entries` are IDs with their values, in the order
    /// of registration.
    fn decide(size: &str, entries: &[(u64, &str)]) -> String {
        let kv = |key: &str, value: &str, create_revision| KeyValue {
            key: key.into(),
            value: value.into(),
            create_revision,
            ..KeyValue::default()
        };
        let mut kvs = vec![kv("t/_config/size", size, 1)];
        for ((id, value), revision) in entries.iter().zip(2..) {
            kvs.push(kv(&format!("t/members/{}", NodeId(*id)), value, revision));
        }
        kvs.sort_by(|a, b| a.key.cmp(&b.key));

        let own = OwnEntry::new("t/", NodeId(2), "b", &["http://b:1".into()]);
        match Roster::new("t/", kvs).and_then(|roster| roster.founders(&own)) {
            Ok(Some(founders)) => founders.into_keys().collect(),
            Ok(None) => "waits".into(),
            Err(error) => error.to_string(),
        }
    }

    const A: (u64, &str) = (1, "a=http://a:1");
    const B: (u64, &str) = (2, "b=http://b:1");
    const C: (u64, &str) = (3, "c=http://c:1,c=http://c:2");

    #[test]
    fn the_first_members_to_register_are_the_founders() {
        assert_eq!(decide("3", &[C, B]), "waits");
        assert_eq!(decide("3\n", &[C, B, A]), "abc");
        assert_eq!(decide("2", &[C, B, A]), "bc");
        assert!(decide("2", &[C, A, B]).contains("cluster is full"));
    }

    #[test]
    fn rejects_registrations_that_cannot_form_a_cluster() {
        for (size, entries, expected) in [
            ("0", &[B][..], "size key is bad"),
            ("three", &[B], "size key is bad"),
            ("3", &[B, (1, "b=http://a:1")], "the name \"b\""),
            ("3", &[B, C, (1, "c=http://a:1")], "the name \"c\""),
            ("3", &[B, C, (1, "a=http://c:2")], "the peer URL http://c:2"),
            ("3", &[(2, "a=http://b:1")], "the peer URL http://b:1"),
            ("3", &[B, (1, "a")], "not in the form"),
        ] {
            let decision = decide(size, entries);
            assert!(decision.contains(expected), "{entries:?}: {decision}");
        }
    }
}
