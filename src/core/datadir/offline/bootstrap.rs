//! Checks another board's member list to decide whether a board without data may found a cluster
//! with it, or join its cluster. The rules and messages are etcd's, plus one more rule: a member
//! that has served must not return under its old id without its data.
//!
//! The caller fetches the member lists from the other boards.
//!
//! A member *has served* once it has run and published its name and the id of its data directory in
//! its *row*, its record in the member list. An empty list means that the responding board knows no
//! members yet.

use std::collections::BTreeSet;

use solder_base::types::{ClusterId, DecodeError, MemberRow, NodeId};
use solder_peer::{ListedMember, MemberList, PeerUrl};

use super::founding::{derive_cluster_id, initial_identity};
use crate::board::options::{Bootstrap, InitialCluster, Options};

/// Why a board without data must not start with its settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    #[error(
        "cluster ID mismatch: member {peer} belongs to cluster {peer_cluster}, but this board's \
         --initial-cluster and --initial-cluster-token define cluster {own_cluster}. To create a \
         cluster, use the same values on all boards. To join the existing cluster, run `solder \
         member add {name} --peer-urls={}`, and start this board with --initial-cluster-state \
         existing",
        peer_urls.join(",")
    )]
    ClusterMismatch {
        peer: NodeId,
        peer_cluster: ClusterId,
        own_cluster: ClusterId,
        name: String,
        peer_urls: Vec<String>,
    },
    // An older `solder join` matches "was removed from the cluster".
    #[error(
        "member {name} ({id}) was removed from the cluster, according to member {peer}. To bring \
         this board back, run `solder member add {name} --peer-urls={}`, and start the board with \
         --initial-cluster-state existing",
        peer_urls.join(",")
    )]
    Removed { id: NodeId, name: String, peer: NodeId, peer_urls: Vec<String> },
    /// The member has lost its data. Under its old id, it could vote twice in one term.
    // An older `solder join` matches "has already been bootstrapped".
    #[error(
        "member {name} ({id}) has already been bootstrapped, but its data is missing. This board \
         has lost the record of its votes, so it must not rejoin under its old ID. Run `solder \
         member remove {id}` and `solder member add`. Then start this board with \
         --initial-cluster-state existing"
    )]
    AlreadyBootstrapped { id: NodeId, name: String },
    #[error("error validating peerURLs of cluster {cluster}: {mismatch}")]
    PeerUrls { cluster: ClusterId, mismatch: PeerUrlMismatch },
    #[error(
        "the cluster's record of member {id} cannot be read ({error}). Install the version that \
         the other members run"
    )]
    UnreadableMember { id: NodeId, error: DecodeError },
}

/// How this board's settings differ from the cluster's member list.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerUrlMismatch {
    #[error(
        "no member has this board's peer URLs. Run `solder member add {name} --peer-urls={}` first",
        peer_urls.join(",")
    )]
    NotAdded { name: String, peer_urls: Vec<String> },
    #[error(
        "member count is unequal: the cluster has {actual}, but --initial-cluster lists \
         {configured}. Use the value that `solder member add` printed"
    )]
    MemberCount { actual: usize, configured: usize },
    #[error(
        "unmatched member while checking PeerURLs: --initial-cluster names no member at {}, the \
         URL of member {id}",
        peer_urls.join(",")
    )]
    Unmatched { id: NodeId, peer_urls: Vec<String> },
}

/// Checks that this board may start as a founding member, given another founding board's member
/// list.
pub fn check_founding(options: &Options, list: &MemberList) -> Result<(), BootstrapError> {
    let me = initial_identity(options);
    if list.members.is_empty() {
        return Ok(());
    }

    let id = me.member;
    if list.cluster != me.cluster {
        return Err(BootstrapError::ClusterMismatch {
            peer: list.member,
            peer_cluster: list.cluster,
            own_cluster: me.cluster,
            name: me.name,
            peer_urls: options.peer_urls.clone(),
        });
    }

    let Some(entry) = list.members.iter().find(|entry| entry.id == id) else {
        return Err(BootstrapError::Removed {
            id,
            name: me.name,
            peer: list.member,
            peer_urls: options.peer_urls.clone(),
        });
    };

    let row = decode_row(entry)?;
    if row.has_served() {
        return Err(BootstrapError::AlreadyBootstrapped { id, name: row.name });
    }
    Ok(())
}

/// Returns whether the list is from a cluster that was founded with this board's
/// `--initial-cluster` but another token. That happens while an operator replaces a cluster in
/// place, one member at a time.
pub fn differs_only_in_token(options: &Options, list: &MemberList) -> bool {
    let Bootstrap::Static(members) = &options.start else { return false };

    let has_same_urls =
        decode_rows(list).is_ok_and(|rows| check_initial_cluster(members, &rows).is_ok());
    let has_its_founders =
        list.cluster == derive_cluster_id(list.members.iter().map(|entry| entry.id));
    has_same_urls && has_its_founders && list.cluster != initial_identity(options).cluster
}

/// Finds this board's entry in an existing cluster's member list. `members` comes from
/// `--initial-cluster`. Returns `None` if the responding member has no list yet.
pub fn find_own_member(
    options: &Options,
    members: &InitialCluster,
    list: &MemberList,
) -> Result<Option<Bootstrap>, BootstrapError> {
    if list.members.is_empty() {
        return Ok(None);
    }

    let rows = decode_rows(list)?;
    let invalid = |mismatch| BootstrapError::PeerUrls { cluster: list.cluster, mismatch };
    let own_urls = normalize_urls(&options.peer_urls);
    let own_entry = rows.iter().find(|(_, row)| normalize_urls(&row.peer_urls) == own_urls);
    let Some((id, row)) = own_entry else {
        return Err(invalid(PeerUrlMismatch::NotAdded {
            name: options.name.clone(),
            peer_urls: options.peer_urls.clone(),
        }));
    };
    if row.has_served() {
        return Err(BootstrapError::AlreadyBootstrapped { id: *id, name: row.name.clone() });
    }

    check_initial_cluster(members, &rows).map_err(invalid)?;
    Ok(Some(Bootstrap::Join { cluster: list.cluster, member: *id }))
}

/// Checks that `--initial-cluster` lists exactly the members in `rows`.
fn check_initial_cluster(
    members: &InitialCluster,
    rows: &[(NodeId, MemberRow)],
) -> Result<(), PeerUrlMismatch> {
    if rows.len() != members.len() {
        return Err(PeerUrlMismatch::MemberCount { actual: rows.len(), configured: members.len() });
    }

    let configured: BTreeSet<_> = members.values().map(|urls| normalize_urls(urls)).collect();
    for (id, row) in rows {
        if !configured.contains(&normalize_urls(&row.peer_urls)) {
            return Err(PeerUrlMismatch::Unmatched { id: *id, peer_urls: row.peer_urls.clone() });
        }
    }
    Ok(())
}

fn decode_rows(list: &MemberList) -> Result<Vec<(NodeId, MemberRow)>, BootstrapError> {
    list.members.iter().map(|entry| Ok((entry.id, decode_row(entry)?))).collect()
}

fn decode_row(entry: &ListedMember) -> Result<MemberRow, BootstrapError> {
    MemberRow::decode(&entry.row)
        .map_err(|error| BootstrapError::UnreadableMember { id: entry.id, error })
}

/// Normalizes URLs, so that they can be compared regardless of order and spelling.
pub fn normalize_urls(urls: &[String]) -> BTreeSet<String> {
    urls.iter()
        .map(|url| match PeerUrl::parse(url) {
            Ok(parsed) => parsed.to_string(),
            Err(_) => url.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(names: &[&str]) -> InitialCluster {
        let url = |name: &&str| ((*name).to_owned(), vec![format!("http://{name}:2380")]);
        names.iter().map(url).collect()
    }

    fn options(name: &str, start: Bootstrap) -> Options {
        let peer_urls = vec![format!("http://{name}:2380")];
        Options { name: name.to_owned(), peer_urls, start, ..Options::new("") }
    }

    /// A member with an uppercase name has served.
    fn listed_member(id: u64, name: &str) -> ListedMember {
        let host = name.to_lowercase();
        let peer_urls = vec![format!("http://{host}:2380/")];
        let mut row = MemberRow { peer_urls, ..MemberRow::default() };

        let has_served = name != host;
        if has_served {
            row.name = name.to_owned();
            row.incarnation = 1;
        }
        ListedMember { id: NodeId(id), is_learner: false, row: row.encode() }
    }

    fn list(cluster: ClusterId, names: &[(u64, &str)]) -> MemberList {
        let members = names.iter().map(|&(id, name)| listed_member(id, name)).collect();
        MemberList { cluster, member: NodeId(1), members, removed: [NodeId(9)].into() }
    }

    /// Returns the error message, which must be one line.
    fn error_text<T: std::fmt::Debug>(result: Result<T, BootstrapError>) -> String {
        let text = result.expect_err("the start is rejected").to_string();
        assert!(!text.contains('\n'), "{text}");
        text
    }

    #[test]
    fn a_founder_must_be_listed_and_must_not_have_served() {
        let options = options("b", Bootstrap::Static(members(&["a", "b"])));
        let me = initial_identity(&options);
        let id = me.member.0;
        let check = |names: &[(u64, &str)]| check_founding(&options, &list(me.cluster, names));

        assert_eq!(check(&[]), Ok(()), "the peer has no member list yet");
        assert_eq!(check(&[(1, "A"), (id, "b")]), Ok(()), "the others were faster");

        let text = error_text(check(&[(1, "A"), (id, "B")]));
        let expected = format!("member B ({id:x}) has already been bootstrapped");
        assert!(text.starts_with(&expected), "{text}");

        let text = error_text(check(&[(1, "A")]));
        let expected = format!("member b ({id:x}) was removed from the cluster");
        assert!(text.starts_with(&expected), "{text}");

        let text = error_text(check_founding(&options, &list(ClusterId(5), &[(1, "A")])));
        assert!(text.starts_with("cluster ID mismatch: member 1 belongs to cluster 5"), "{text}");
    }

    #[test]
    fn a_joining_board_must_match_the_member_list() {
        let cluster = ClusterId(5);
        let options = options("c", Bootstrap::Alone);
        let configured = members(&["a", "b", "c"]);
        let find =
            |names: &[(u64, &str)]| find_own_member(&options, &configured, &list(cluster, names));

        assert_eq!(find(&[]), Ok(None));

        let start = Bootstrap::Join { cluster, member: NodeId(3) };
        assert_eq!(find(&[(1, "A"), (2, "B"), (3, "c")]), Ok(Some(start)));

        let text = error_text(find(&[(1, "A"), (2, "B")]));
        assert!(text.contains("`solder member add c --peer-urls=http://c:2380` first"), "{text}");

        let text = error_text(find(&[(1, "A"), (3, "c")]));
        let expected = "is unequal: the cluster has 2, but --initial-cluster lists 3";
        assert!(text.contains(expected), "{text}");

        let text = error_text(find(&[(1, "A"), (2, "D"), (3, "c")]));
        assert!(text.contains("unmatched member while checking PeerURLs"), "{text}");
        assert!(text.contains("member 2"), "{text}");

        let text = error_text(find(&[(1, "A"), (2, "B"), (3, "C")]));
        assert!(text.starts_with("member C (3) has already been bootstrapped"), "{text}");

        let mut newer = list(cluster, &[(1, "A")]);
        newer.members[0].row = vec![9].into();
        let text = error_text(find_own_member(&options, &configured, &newer));
        assert!(text.contains("member 1 cannot be read"), "{text}");
    }
}
