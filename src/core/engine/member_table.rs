//! The member table: an in-memory copy of the store's rows for members, cluster settings and users.
//! Combined with Raft's membership, it determines which peers to connect to.
//!
//! A *row* is an encoded record, keyed by member id. Two ids are special: `SETTINGS_ROW` holds the
//! cluster's settings, and `USERS_ROW` the users and roles. A member's `incarnation` is a random id
//! of its data directory, and its `key` is the hash of its TLS key.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::rc::Rc;

use solder_base::types::reserved::{GUEST_SECRET_PREFIX, SETTINGS_ROW};
use solder_base::types::{
    AuthState, Bytes, ClusterRow, Entry, MemberRow, Membership, MembershipChange, NodeId, Payload,
    USERS_ROW, from_hex,
};
use solder_peer::{GuestSecret, ListedMember, MemberAddress, MemberList, PeerTable, PeerUrl};

use crate::storage::token_feed::TokenRow;

/// A member as shown by `member list`.
#[derive(Clone, Debug, Default)]
pub struct MemberInfo {
    pub id: NodeId,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

/// The rows as applied on this board, plus what this board has learned about members from other
/// sources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberTable {
    rows: BTreeMap<NodeId, MemberRow>,
    pub cluster: ClusterRow,
    pub users: Rc<AuthState>,
    /// Members whose addition has not been applied yet. Their votes may be needed to commit it.
    pending: BTreeMap<NodeId, MemberRow>,
    /// URLs at which discovery has found members.
    hints: BTreeMap<NodeId, PeerUrl>,
    /// The voters, as reported by one of them. Used by a board that has been admitted but has not
    /// yet heard from the leader.
    initial_voters: BTreeMap<NodeId, MemberRow>,
    /// Names from `--initial-cluster`, for members that have not published their names yet.
    configured_names: BTreeMap<NodeId, String>,
    /// This member and its name. Until that name is published, the row has none or an earlier one.
    own_name: Option<(NodeId, String)>,
    /// See `PeerTable::guest_secrets`. They are stored with the access tokens.
    guest_secrets: Vec<GuestSecret>,
}

impl MemberTable {
    /// Skips member rows in a format that this version cannot read.
    pub fn new(rows: &[(NodeId, Bytes)]) -> MemberTable {
        let mut table = MemberTable::default();
        for (id, row) in rows {
            match *id {
                SETTINGS_ROW => table.cluster = ClusterRow::decode(row).unwrap_or_default(),
                USERS_ROW => table.users = Rc::new(decode_users(row)),
                id => {
                    if let Ok(row) = MemberRow::decode(row) {
                        table.rows.insert(id, row);
                    }
                }
            }
        }
        table
    }

    /// Replaces all rows, and keeps what this board has learned from other sources.
    pub fn update(&mut self, rows: &[(NodeId, Bytes)]) {
        let before = mem::replace(self, MemberTable::new(rows));

        self.pending.clone_from(&before.pending);
        self.pending.retain(|id, _| !self.rows.contains_key(id));

        // Drop the discovered URL of a member that has published a new URL.
        for (&id, hint) in &before.hints {
            let old_urls = before.latest_row(id).map(|row| &row.peer_urls);
            let new_urls = self.latest_row(id).map(|row| &row.peer_urls);
            if old_urls == new_urls {
                self.hints.insert(id, hint.clone());
            }
        }

        self.initial_voters = before.initial_voters;
        self.configured_names = before.configured_names;
        self.own_name = before.own_name;
        self.guest_secrets = before.guest_secrets;
    }

    /// Takes the guest secrets from the rows of the access tokens. Returns false if nothing changed.
    pub fn set_guest_secrets(&mut self, rows: &[TokenRow]) -> bool {
        let secrets = rows.iter().filter_map(decode_guest_secret).collect();
        mem::replace(&mut self.guest_secrets, secrets) != self.guest_secrets
    }

    /// Returns whether the members have guest secrets, which means that an SD card was stolen. A
    /// cluster with other certificates may have copied the secrets with a backup, and ignores them.
    pub fn has_guest_secrets(&self) -> bool {
        !self.guest_secrets.is_empty() && self.uses_board_keys()
    }

    /// If the entry adds a member, remembers that member's row until the entry is applied.
    pub fn on_appended(&mut self, entry: &Entry) {
        if let Payload::Membership { change, info, .. } = &entry.payload
            && let MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id) = change
            && let Ok(row) = MemberRow::decode(info)
        {
            self.pending.insert(*id, row);
        }
    }

    /// Records a URL at which a member was found. Returns false if the URL was already known or the
    /// member is unknown.
    ///
    /// This uses `latest_row` because, after a power cut, a member may exist only in log entries
    /// that no leader has confirmed as committed yet.
    pub fn add_url_hint(&mut self, id: NodeId, url: PeerUrl) -> bool {
        if self.latest_row(id).is_none() {
            return false;
        }

        let previous = self.hints.insert(id, url.clone());
        previous != Some(url)
    }

    /// Records the voters in a member list received from `url`. Returns false if nothing changed.
    pub fn set_initial_members(&mut self, reported: MemberList, url: PeerUrl) -> bool {
        let mut rows = BTreeMap::new();
        for voter in reported.members.iter().filter(|member| !member.is_learner) {
            if let Ok(row) = MemberRow::decode(&voter.row) {
                rows.insert(voter.id, row);
            }
        }

        // A member that does not list this board yet may send no members.
        if rows.is_empty() {
            return false;
        }

        // The sender has just responded at `url`, so try that URL first.
        if let Some(row) = rows.get_mut(&reported.member) {
            row.peer_urls.insert(0, url.to_string());
        }

        let changed = self.initial_voters != rows;
        self.initial_voters = rows;
        changed
    }

    pub fn row(&self, id: NodeId) -> Option<&MemberRow> {
        self.rows.get(&id)
    }

    /// Returns whether any member other than `me` has a row.
    pub(crate) fn has_other_rows(&self, me: NodeId) -> bool {
        self.rows.keys().any(|id| *id != me)
    }

    /// The row of a member, even if its addition has not been applied yet.
    pub fn latest_row(&self, id: NodeId) -> Option<&MemberRow> {
        self.rows.get(&id).or(self.pending.get(&id))
    }

    /// The peer URLs of a member, even if its addition has not been applied yet.
    pub fn peer_urls(&self, id: NodeId) -> &[String] {
        self.latest_row(id).map_or(&[], |row| &row.peer_urls)
    }

    /// All members, in the order of their ids.
    pub fn infos(&self, membership: &Membership) -> Vec<MemberInfo> {
        membership.members().map(|id| self.info(id, membership)).collect()
    }

    fn info(&self, id: NodeId, membership: &Membership) -> MemberInfo {
        let row = self.latest_row(id).cloned().unwrap_or_default();
        MemberInfo {
            id,
            name: row.name,
            peer_urls: row.peer_urls,
            client_urls: row.client_urls,
            is_learner: membership.learners.contains(&id),
        }
    }

    /// Returns whether the members identify each other by their TLS keys.
    pub fn uses_board_keys(&self) -> bool {
        self.rows.values().any(|row| !row.key.is_empty())
    }

    /// Each member's id in hexadecimal, and its name.
    pub fn names(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let pending_ids = self.pending.keys().filter(|id| !self.rows.contains_key(id));
        let ids = self.rows.keys().chain(pending_ids);
        ids.map(|id| (id.to_string(), self.name(*id).to_owned()))
    }

    /// The member's name, or an empty string if it is unknown.
    pub fn name(&self, id: NodeId) -> &str {
        if let Some((me, name)) = &self.own_name
            && *me == id
        {
            return name;
        }

        match self.latest_row(id) {
            Some(row) if !row.name.is_empty() => &row.name,
            _ => self.configured_names.get(&id).map_or("", String::as_str),
        }
    }

    pub fn set_own_name(&mut self, me: NodeId, name: String) {
        self.own_name = Some((me, name));
    }

    pub fn set_configured_names(&mut self, names: impl IntoIterator<Item = (NodeId, String)>) {
        self.configured_names.extend(names);
    }

    /// Returns whether a member other than `except` has this name.
    pub fn is_name_taken(&self, name: &str, except: NodeId) -> bool {
        self.rows.iter().any(|(id, row)| *id != except && row.name == name)
    }

    /// Returns whether a member other than `except` has one of these peer URLs.
    pub fn has_peer_url(&self, urls: &[String], except: Option<NodeId>) -> bool {
        let mut others = self.rows.iter().filter(|(id, _)| Some(**id) != except);
        others.any(|(_, row)| row.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// The highest *feature level* that all members support, which limits the kinds of command that
    /// may be proposed. It is 0 if a member has never served, because that member's version is
    /// unknown.
    pub fn level(&self, membership: &Membership) -> u32 {
        let level = |id| self.rows.get(&id).map_or(0, |row| row.level);
        membership.members().map(level).min().unwrap_or(0)
    }

    /// The member list to send to boards that request it. A row that this version cannot read is
    /// sent as an empty row.
    pub fn entries(&self, membership: &Membership) -> Vec<ListedMember> {
        let entry = |id| ListedMember {
            id,
            is_learner: membership.learners.contains(&id),
            row: self.latest_row(id).cloned().unwrap_or_default().encode(),
        };
        membership.members().map(entry).collect()
    }

    /// The members that the `peer` crate connects to. The leader has the most recent list.
    pub(crate) fn peer_table(
        &self,
        membership: &Membership,
        me: NodeId,
        leader: Option<NodeId>,
    ) -> PeerTable {
        // A member that is being removed stays in the table until the removal is applied here. A
        // leader that removes itself needs the other members' final acknowledgements to learn that
        // the removal is committed.
        let (leaving, removed): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            membership.removed.iter().partition(|id| self.rows.contains_key(id));

        let peers = membership.members().chain(leaving).filter(|id| *id != me);
        let mut members: Vec<MemberAddress> =
            peers.map(|id| self.address(id, membership, me, leader)).collect();

        // A newly admitted board has no membership yet.
        if membership.is_unknown() {
            for (&id, row) in &self.initial_voters {
                if id != me {
                    members.push(initial_voter_address(id, row));
                }
            }
        }

        let guest_secrets =
            if self.has_guest_secrets() { self.guest_secrets.clone() } else { Vec::new() };

        PeerTable {
            members,
            removed,
            member_list: self.entries(membership),
            // Guests are members of this cluster that the table does not list yet. Only a leader
            // rejects them, because only its list is sure to be current.
            accepts_guests: leader != Some(me),
            guest_secrets,
            has_leader: leader.is_some(),
        }
    }

    /// How member `me` connects to member `id`.
    fn address(
        &self,
        id: NodeId,
        membership: &Membership,
        me: NodeId,
        leader: Option<NodeId>,
    ) -> MemberAddress {
        // Voters keep the connections among themselves open even when idle. A member without a
        // leader may have a new address that the voters do not know. It therefore connects to the
        // voters itself, once discovery has found them.
        let is_voter = membership.voters.contains(&id);
        let is_seeking_leader = leader.is_none() && self.hints.contains_key(&id);
        let keep_alive = is_voter && (membership.voters.contains(&me) || is_seeking_leader);
        // Before the only voter leads, its learners must be able to reveal what its disk has lost.
        let is_witness = leader.is_none() && membership.voters.iter().eq([&me]);

        MemberAddress {
            id,
            incarnation: self.rows.get(&id).map_or(0, |row| row.incarnation),
            urls: self.urls_to_dial(id, me),
            keep_alive: keep_alive || is_witness,
            key: self.latest_row(id).map(|row| row.key.clone()).unwrap_or_default(),
            is_voter,
            keep_bulk_alive: false,
        }
    }

    /// The published URLs of member `id`, followed by the URL at which discovery has found it.
    fn urls_to_dial(&self, id: NodeId, me: NodeId) -> Vec<PeerUrl> {
        let mut urls = self.latest_row(id).map(parse_peer_urls).unwrap_or_default();
        if let Some(hint) = self.hints.get(&id) {
            urls.push(hint.clone());
        }

        // A member that replaced one with a lost disk may have its predecessor's URL. This board's
        // own URLs never lead to another member, so skip them.
        let own_urls = self.peer_urls(me);
        urls.retain(|url| !own_urls.contains(&url.to_string()));
        urls
    }
}

/// Decodes the users and roles. An unreadable row enables authentication without any users.
fn decode_users(row: &Bytes) -> AuthState {
    AuthState::decode(row).unwrap_or_else(|error| {
        log::error!("cannot read the users and roles, so all clients are rejected: {error}");
        AuthState { is_enabled: true, ..AuthState::default() }
    })
}

fn decode_guest_secret(row: &TokenRow) -> Option<GuestSecret> {
    if !row.name.starts_with(GUEST_SECRET_PREFIX) {
        return None;
    }
    from_hex(str::from_utf8(&row.value).ok()?).map(GuestSecret::new)
}

/// A voter that a newly admitted board connects to, so that the leader notices the board and sends
/// it the membership.
///
/// `is_voter` is false because it would allow the peer to fetch the CA key. The bulk connection,
/// which carries large messages, stays open because the voter may have to send its store, and may
/// be unable to dial this board.
fn initial_voter_address(id: NodeId, row: &MemberRow) -> MemberAddress {
    MemberAddress {
        id,
        incarnation: row.incarnation,
        urls: parse_peer_urls(row),
        keep_alive: true,
        key: row.key.clone(),
        is_voter: false,
        keep_bulk_alive: true,
    }
}

fn parse_peer_urls(row: &MemberRow) -> Vec<PeerUrl> {
    row.peer_urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).collect()
}

#[cfg(test)]
mod tests {
    use solder_base::types::{ClusterId, EntryId, ProposalId};

    use super::*;

    fn url(host: &str) -> PeerUrl {
        PeerUrl::parse(&format!("https://{host}:1")).expect("a URL")
    }

    fn row_at(host: &str) -> Bytes {
        MemberRow { peer_urls: vec![url(host).to_string()], ..MemberRow::default() }.encode()
    }

    fn empty_rows(ids: &[u64]) -> Vec<(NodeId, Bytes)> {
        ids.iter().map(|id| (NodeId(*id), MemberRow::default().encode())).collect()
    }

    /// A list from member 2, in which all members have the host "old".
    fn member_list(voters: &[u64], learners: &[u64]) -> MemberList {
        let members = voters.iter().chain(learners).map(|id| ListedMember {
            id: NodeId(*id),
            is_learner: learners.contains(id),
            row: row_at("old"),
        });
        MemberList {
            cluster: ClusterId(9),
            member: NodeId(2),
            members: members.collect(),
            removed: Default::default(),
        }
    }

    fn ids(peers: &PeerTable) -> Vec<u64> {
        peers.members.iter().map(|peer| peer.id.0).collect()
    }

    fn kept_alive(peers: &PeerTable) -> Vec<u64> {
        peers.members.iter().filter(|peer| peer.keep_alive).map(|peer| peer.id.0).collect()
    }

    #[test]
    fn a_learner_without_a_leader_connects_to_discovered_voters() {
        let me = NodeId(3);
        let voters = Membership::from_voters([NodeId(1), NodeId(2)]);
        let membership = voters.with_change(MembershipChange::AddLearner(me)).expect("a new id");
        let mut table = MemberTable::new(&empty_rows(&[1, 2, 3]));

        // An election alone must not make a hundred learners connect to every voter.
        assert!(kept_alive(&table.peer_table(&membership, me, None)).is_empty());

        assert!(table.add_url_hint(NodeId(2), url("10.0.0.2")));
        assert_eq!(kept_alive(&table.peer_table(&membership, me, None)), [2]);
        assert!(kept_alive(&table.peer_table(&membership, me, Some(NodeId(1)))).is_empty());
    }

    #[test]
    fn a_board_without_a_membership_connects_to_the_listed_voters() {
        let me = NodeId(7);
        let mut table = MemberTable::default();
        assert!(table.set_initial_members(member_list(&[1, 2], &[3, 7]), url("found")));

        let has_changed = table.set_initial_members(member_list(&[1, 2], &[]), url("found"));
        assert!(!has_changed, "learners do not count");
        assert!(!table.set_initial_members(member_list(&[], &[]), url("other")));

        let peers = table.peer_table(&Membership::default(), me, None);
        assert_eq!(ids(&peers), [1, 2]);
        assert_eq!(peers.members[0].urls, [url("old")]);
        assert_eq!(peers.members[1].urls, [url("found"), url("old")]);
        assert!(peers.members.iter().all(|peer| peer.keep_alive && peer.keep_bulk_alive));

        let peers = table.peer_table(&Membership::from_voters([NodeId(1)]), me, None);
        assert_eq!(ids(&peers), [1], "the membership replaces the list");
    }

    #[test]
    fn a_pending_member_is_dialed_at_its_discovered_url() {
        let me = NodeId(1);
        let peer = NodeId(2);
        let membership = Membership::from_voters([me, peer]);
        let dialed =
            |table: &MemberTable| table.peer_table(&membership, me, None).members.remove(0).urls;

        let mut table = MemberTable::new(&[(me, row_at("me"))]);
        assert!(!table.add_url_hint(peer, url("found")), "the member is unknown");

        let change = MembershipChange::AddLearner(peer);
        let payload =
            Payload::Membership { id: ProposalId::default(), change, info: row_at("old") };
        table.on_appended(&Entry { id: EntryId::default(), payload });
        assert!(table.add_url_hint(peer, url("found")));
        assert_eq!(dialed(&table), [url("old"), url("found")]);

        // Applying the addition keeps the discovered URL.
        table.update(&[(me, row_at("me")), (peer, row_at("old"))]);
        assert_eq!(dialed(&table), [url("old"), url("found")]);

        // Publishing a new URL replaces it.
        table.update(&[(me, row_at("me")), (peer, row_at("new"))]);
        assert_eq!(dialed(&table), [url("new")]);
    }

    #[test]
    fn a_board_does_not_dial_its_own_url() {
        let me = NodeId(3);
        let rows = [(NodeId(1), row_at("a")), (NodeId(2), row_at("b")), (me, row_at("b"))];
        let membership = Membership::from_voters([1, 2, 3].map(NodeId));

        let peers = MemberTable::new(&rows).peer_table(&membership, me, None);

        assert_eq!(ids(&peers), [1, 2]);
        assert_eq!(peers.members[0].urls, [url("a")]);
        assert!(peers.members[1].urls.is_empty());
    }

    #[test]
    fn a_removed_member_stays_a_peer_until_the_removal_is_applied() {
        let before = Membership::from_voters([1, 2, 3].map(NodeId));
        let after = before.with_change(MembershipChange::Remove(NodeId(3))).expect("a member");
        let mut table = MemberTable::new(&empty_rows(&[1, 2, 3]));

        let peers = table.peer_table(&after, NodeId(1), None);
        assert_eq!(ids(&peers), [2, 3]);
        assert!(peers.removed.is_empty());
        assert!(!peers.members[1].keep_alive, "it does not vote any more");

        table.update(&empty_rows(&[1, 2]));
        let peers = table.peer_table(&after, NodeId(1), None);
        assert_eq!(ids(&peers), [2]);
        assert_eq!(peers.removed, after.removed);
    }
}
