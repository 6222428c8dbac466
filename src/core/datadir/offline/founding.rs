//! Derives the ids and the initial membership at the first start, depending on `Bootstrap`:
//!
//! - `Alone` and `Static` (`--initial-cluster`): the ids come from the founders' peer URLs and the
//!   cluster token.
//! - `Discovery`: this board is the only founder, and the ids come from its key and the discovery
//!   token.
//! - `Join`: the cluster has assigned the ids, and the membership arrives from the leader.
//!
//! A *row* is a record in the store's member table. `SETTINGS_ROW` holds the cluster's settings.
//!
//! If a founding board never joins, any other board can take its place. If the founder loses its
//! data before another board has joined, the boards need a new discovery URL.

use std::collections::BTreeMap;

use solder_base::types::reserved::SETTINGS_ROW;
use solder_base::types::{
    Bytes, ClusterId, ClusterRow, Command, Forming, MemberRow, Membership, NodeId,
};
use solder_mvcc::store::{Store, StoreError};

use super::cluster_identity::IdentityRow;
use super::founding_token;
use crate::board::data_dir::random_id;
use crate::board::identity::Identity;
use crate::board::ids::derive_id;
use crate::board::options::{AutopilotOptions, Bootstrap, Formation, InitialCluster, Options};
use crate::clock::role_times::issue_stamp;

/// Initializes a new store. Boards that found a cluster together all start with the same members. A
/// joining board starts with none.
///
/// If an earlier first start was interrupted after `member.toml` was written, the settings may now
/// describe a different member. In that case the store also starts with no members.
pub(super) fn init_store(
    options: &Options,
    identity: &Identity,
    store: &mut Store,
) -> Result<(), StoreError> {
    let initial = initial_identity(options);
    if initial.cluster != identity.cluster || initial.member != identity.member {
        return store.init(identity.cluster, Membership::default());
    }

    let (membership, mut rows) = initial_membership(options);
    // A sole founder records the random ID of its data directory (its incarnation), by which
    // backups of this cluster are recognized. Several founders cannot, because their stores must be
    // equal.
    let is_only_founder = membership.members().eq([identity.member]);
    if is_only_founder {
        rows.push(IdentityRow::founded_by(identity.incarnation).encode());
    }
    if let Bootstrap::Discovery(formation) = &options.start {
        rows.push(founding_token::encode(&formation.token));
    }
    store.init_with(identity.cluster, membership, &rows)
}

/// The membership and the encoded rows that a new store starts with.
pub(super) fn initial_membership(options: &Options) -> (Membership, Vec<(NodeId, Bytes)>) {
    let founders = match &options.start {
        Bootstrap::Join { .. } => Vec::new(),
        Bootstrap::Alone => founders(&sole_member(options), &options.cluster_token),
        Bootstrap::Static(members) => founders(members, &options.cluster_token),
        Bootstrap::Discovery(formation) => return discovery_membership(options, formation),
    };

    let membership = Membership::from_voters(founders.iter().map(|(id, _)| *id));
    let rows = founders.iter().map(|(id, row)| (*id, row.encode())).collect();
    (membership, rows)
}

fn sole_member(options: &Options) -> InitialCluster {
    BTreeMap::from([(options.name.clone(), options.peer_urls.clone())])
}

/// The identity that this board gets when it starts with an empty data directory.
pub fn initial_identity(options: &Options) -> Identity {
    let name = options.name.clone();
    let identity = match &options.start {
        Bootstrap::Join { cluster, member } => {
            let replaces = options.membership.replaces.clone();
            Identity { replaces, founded_s: 0, ..new_identity(*cluster, *member, name) }
        }
        Bootstrap::Alone => static_identity(&sole_member(options), &options.cluster_token, name),
        Bootstrap::Static(members) => static_identity(members, &options.cluster_token, name),
        Bootstrap::Discovery(formation) => discovery_identity(formation, name),
    };
    Identity { host_name: options.naming.host_name.clone(), ..identity }
}

/// Derives the ids from the founder's key, so that they are unique and do not change on a second
/// attempt.
fn discovery_identity(formation: &Formation, name: String) -> Identity {
    let token = formation.token.as_bytes();
    let cluster = ClusterId(derive_id([b"cluster".as_slice(), &formation.key[..], token]));
    let member = NodeId(derive_id([b"member".as_slice(), &formation.key[..], token]));
    new_identity(cluster, member, name)
}

/// The identity of a founder with a new data directory. `issue_stamp` returns the Unix time.
/// `has_always_stamped` is unrelated to it, and is true because the directory has no device state
/// yet.
pub(super) fn new_identity(cluster: ClusterId, member: NodeId, name: String) -> Identity {
    Identity {
        cluster,
        member,
        name,
        incarnation: random_id(),
        has_always_stamped: true,
        founded_s: issue_stamp(),
        ..Identity::default()
    }
}

/// The initial membership and rows of a forming cluster: only the founder, plus the settings for
/// the boards that will join.
fn discovery_membership(
    options: &Options,
    formation: &Formation,
) -> (Membership, Vec<(NodeId, Bytes)>) {
    let id = discovery_identity(formation, String::new()).member;
    let me = MemberRow {
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        key: formation.key.clone(),
        board: formation.hardware_id.clone(),
        ..MemberRow::default()
    };
    // The cluster cannot admit boards until this member leads and has stored the join token. Only
    // then does it start to wait for the other founding boards.
    let settings = ClusterRow { forming: Forming::NotReady, ..autopilot_row(options) };

    let rows = vec![(SETTINGS_ROW, settings.encode()), (id, me.encode())];
    (Membership::from_voters([id]), rows)
}

/// The initial membership and rows of a cluster that is restored with the CA of cluster
/// `old_cluster`, so that boards can join with existing invite URLs. The only member publishes its
/// key later. `old_cluster` is 0 if the CA is new.
pub(super) fn restored_membership(
    options: &Options,
    id: NodeId,
    old_cluster: ClusterId,
) -> (Membership, Vec<(NodeId, Bytes)>) {
    let me = MemberRow { peer_urls: options.peer_urls.clone(), ..MemberRow::default() };
    let settings = ClusterRow { follows: old_cluster.0, ..autopilot_row(options) };

    let rows = vec![(SETTINGS_ROW, settings.encode()), (id, me.encode())];
    (Membership::from_voters([id]), rows)
}

/// The settings of a cluster with autopilot, in which the leader chooses the voters.
fn autopilot_row(options: &Options) -> ClusterRow {
    let AutopilotOptions { voters_max, replace_after_s, learners_max } =
        options.membership.join_autopilot;
    let level = Command::automatic_level(Command::supported_level());
    ClusterRow { level, voters_max, replace_after_s, learners_max, ..ClusterRow::default() }
}

fn static_identity(members: &InitialCluster, token: &str, name: String) -> Identity {
    let own_urls = members.get(&name).map(Vec::as_slice).unwrap_or_default();
    let member = derive_member_id(own_urls, token);
    let cluster = derive_cluster_id(founders(members, token).into_iter().map(|(id, _)| id));

    new_identity(cluster, member, name)
}

/// The id of a static cluster with these founders, in any order.
pub(super) fn derive_cluster_id(founders: impl Iterator<Item = NodeId>) -> ClusterId {
    let mut ids: Vec<[u8; 8]> = founders.map(|id| id.0.to_be_bytes()).collect();
    ids.sort_unstable();
    ClusterId(derive_id(ids.iter().map(|id| &id[..])))
}

/// The founding members, in the order of their ids.
fn founders(members: &InitialCluster, token: &str) -> Vec<(NodeId, MemberRow)> {
    let mut founders = Vec::new();
    for urls in members.values() {
        let row = MemberRow { peer_urls: urls.clone(), ..MemberRow::default() };
        founders.push((derive_member_id(urls, token), row));
    }

    founders.sort_by_key(|(id, _)| *id);
    founders
}

/// The founding members' names from `--initial-cluster`. They are used until each member starts
/// serving and publishes its own name.
pub fn configured_names(options: &Options) -> Vec<(NodeId, String)> {
    let Bootstrap::Static(members) = &options.start else { return Vec::new() };
    let token = &options.cluster_token;
    members.iter().map(|(name, urls)| (derive_member_id(urls, token), name.clone())).collect()
}

/// Derives a founder's id from the same inputs as etcd: its peer URLs and the cluster token. The
/// cluster id is in turn derived from the member ids.
fn derive_member_id(peer_urls: &[String], token: &str) -> NodeId {
    let mut parts: Vec<&[u8]> = peer_urls.iter().map(String::as_bytes).collect();
    parts.sort();
    parts.push(token.as_bytes());
    NodeId(derive_id(parts))
}
