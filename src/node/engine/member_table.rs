//! The member table: an in-memory copy of the store's rows for members, cluster settings and users.
//! Combined with Raft's membership, it determines which peers to connect to.
//!
//! A *row* is an encoded record, keyed by member id. Two ids are special: `NodeId(0)` holds the
//! cluster's settings, and `USERS_ROW` the users and roles. A member's `incarnation` is a random id
//! of its data directory, and its `key` is the hash of its TLS key.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;

use solder_base::types::{
    AuthState, Bytes, ClusterRow, Entry, MemberRow, Membership, MembershipChange, NodeId, Payload,
    USERS_ROW,
};

use crate::peer::{ListedMember, MemberAddress, MemberList, PeerTable, PeerUrl};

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
pub(crate) struct MemberTable {
    rows: BTreeMap<NodeId, MemberRow>,
    pub(crate) cluster: ClusterRow,
    pub(crate) users: Rc<AuthState>,
    /// Members whose addition has not been applied yet. Their votes may be needed to commit it.
    pending: BTreeMap<NodeId, MemberRow>,
    /// URLs at which discovery has found members.
    hints: BTreeMap<NodeId, PeerUrl>,
    /// The voters, as reported by one of them. Used by a board that has been admitted but has not
    /// yet heard from the leader.
    initial_voters: BTreeMap<NodeId, MemberRow>,
    /// Names from `--initial-cluster`, for members that have not published their names yet.
    configured_names: BTreeMap<NodeId, String>,
}

impl MemberTable {
    /// Skips member rows in a format that this version cannot read.
    pub(crate) fn new(rows: &[(NodeId, Bytes)]) -> MemberTable {
        let mut table = MemberTable::default();
        for (id, row) in rows {
            match *id {
                NodeId(0) => table.cluster = ClusterRow::decode(row).unwrap_or_default(),
                USERS_ROW => {
                    table.users = Rc::new(AuthState::decode(row).unwrap_or_else(|error| {
                        log::error!(
                            "cannot read the users and roles, so all clients are rejected: {error}"
                        );
                        AuthState { is_enabled: true, ..AuthState::default() }
                    }))
                }
                id => table.rows.extend(MemberRow::decode(row).map(|row| (id, row))),
            }
        }
        table
    }

    /// Replaces all rows.
    pub(crate) fn update(&mut self, rows: &[(NodeId, Bytes)]) {
        let before = mem::replace(self, MemberTable::new(rows));
        self.pending.clone_from(&before.pending);
        self.pending.retain(|id, _| !self.rows.contains_key(id));
        // Drop the discovered URL of a member that has published a new URL.
        let urls = |table: &MemberTable, id| table.latest_row(id).map(|row| row.peer_urls.clone());
        let mut hints = before.hints.clone();
        hints.retain(|id, _| urls(&before, *id) == urls(self, *id));
        (self.hints, self.initial_voters, self.configured_names) =
            (hints, before.initial_voters, before.configured_names);
    }

    /// If the entry adds a member, remembers that member's row until the entry is applied.
    pub(crate) fn on_appended(&mut self, entry: &Entry) {
        if let Payload::Membership { change, info, .. } = &entry.payload
            && let MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id) = change
        {
            self.pending.extend(MemberRow::decode(info).map(|row| (*id, row)));
        }
    }

    /// Records a URL at which a member was found. Returns false if the URL was already known or the
    /// member is unknown.
    ///
    /// This uses `latest_row` because, after a power cut, a member may exist only in log entries
    /// that no leader has confirmed as committed yet.
    pub(crate) fn add_url_hint(&mut self, id: NodeId, url: PeerUrl) -> bool {
        self.latest_row(id).is_some() && self.hints.insert(id, url.clone()) != Some(url)
    }

    /// Records the voters in a member list received from `url`. Returns false if nothing changed.
    pub(crate) fn set_initial_members(&mut self, reported: MemberList, url: PeerUrl) -> bool {
        let voters = reported.members.into_iter().filter(|entry| !entry.is_learner);
        let rows = voters.filter_map(|entry| Some((entry.id, MemberRow::decode(&entry.row).ok()?)));
        let mut rows: BTreeMap<NodeId, MemberRow> = rows.collect();
        if let Some(row) = rows.get_mut(&reported.member) {
            row.peer_urls.insert(0, url.to_string());
        }
        let changed = self.initial_voters != rows;
        self.initial_voters = rows;
        changed
    }

    pub(crate) fn row(&self, id: NodeId) -> Option<&MemberRow> {
        self.rows.get(&id)
    }

    /// Is there a row of another member?
    pub(super) fn has_other_rows(&self, me: NodeId) -> bool {
        self.rows.keys().any(|id| *id != me)
    }

    /// The row of a member, even if its addition has not been applied yet.
    pub(crate) fn latest_row(&self, id: NodeId) -> Option<&MemberRow> {
        self.rows.get(&id).or(self.pending.get(&id))
    }

    /// The peer URLs of a member, even if its addition has not been applied yet.
    pub(crate) fn peer_urls(&self, id: NodeId) -> &[String] {
        self.latest_row(id).map_or(&[], |row| &row.peer_urls)
    }

    /// All members, in the order of their ids.
    pub(crate) fn infos(&self, membership: &Membership) -> Vec<MemberInfo> {
        let info = |id| {
            let MemberRow { name, peer_urls, client_urls, .. } =
                self.latest_row(id).cloned().unwrap_or_default();
            MemberInfo {
                id,
                name,
                peer_urls,
                client_urls,
                is_learner: membership.learners.contains(&id),
            }
        };
        membership.members().map(info).collect()
    }

    /// Do the members identify each other by keys?
    pub(crate) fn uses_board_keys(&self) -> bool {
        self.rows.values().any(|row| !row.key.is_empty())
    }

    /// Each member's id in hexadecimal, and its name.
    pub(crate) fn names(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let ids =
            self.rows.keys().chain(self.pending.keys().filter(|id| !self.rows.contains_key(id)));
        ids.map(|id| (id.to_string(), self.name(*id).to_owned()))
    }

    /// The member's name, or an empty string if it is unknown.
    pub(crate) fn name(&self, id: NodeId) -> &str {
        let reported =
            self.latest_row(id).map(|row| row.name.as_str()).filter(|name| !name.is_empty());
        reported.or_else(|| self.configured_names.get(&id).map(String::as_str)).unwrap_or_default()
    }

    pub(crate) fn set_configured_names(
        &mut self,
        names: impl IntoIterator<Item = (NodeId, String)>,
    ) {
        self.configured_names.extend(names);
    }

    /// Returns whether a member other than `except` has this name.
    pub(crate) fn is_name_taken(&self, name: &str, except: NodeId) -> bool {
        self.rows.iter().any(|(id, row)| *id != except && row.name == name)
    }

    /// Returns whether a member other than `except` has one of these peer URLs.
    pub(crate) fn has_peer_url(&self, urls: &[String], except: Option<NodeId>) -> bool {
        let mut others = self.rows.iter().filter(|(id, _)| Some(**id) != except);
        others.any(|(_, row)| row.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// The highest feature level that all members support. It is 0 if a member has never served,
    /// because that member's version is unknown.
    pub(crate) fn level(&self, membership: &Membership) -> u32 {
        let level = |id| self.rows.get(&id).map_or(0, |row| row.level);
        membership.members().map(level).min().unwrap_or(0)
    }

    /// The member list to send to boards that request it. A row that this version cannot read is
    /// sent as an empty row.
    pub(crate) fn entries(&self, membership: &Membership) -> Vec<ListedMember> {
        let entry = |id| ListedMember {
            id,
            is_learner: membership.learners.contains(&id),
            row: self.latest_row(id).cloned().unwrap_or_default().encode(),
        };
        membership.members().map(entry).collect()
    }

    /// The members that the `peer` module connects to. The leader has the most recent list.
    ///
    /// A member that is being removed stays in the table until the removal is applied here. A
    /// leader that removes itself needs the other members' final acknowledgements to learn that the
    /// removal is committed.
    ///
    /// A newly admitted board has no membership yet, and uses `initial_voters` instead.
    /// `keep_alive` keeps a connection open even when idle, which voters do among themselves.
    /// *Guests* are members of this cluster that the table does not list yet. Only a leader rejects
    /// them, because only its list is sure to be current.
    pub(super) fn peer_table(
        &self,
        membership: &Membership,
        me: NodeId,
        leader: Option<NodeId>,
    ) -> PeerTable {
        let is_voter = |id| membership.voters.contains(&id);
        // A member that replaced one with a lost disk may have its predecessor's URL. This board's
        // own URLs never lead to another member, so skip them.
        let own_urls = self.peer_urls(me);
        let peer_urls = |id: NodeId| {
            let published = self.latest_row(id).map_or_else(Vec::new, urls);
            let all = published.into_iter().chain(self.hints.get(&id).cloned());
            all.filter(|url| !own_urls.contains(&url.to_string()))
        };
        let address = |id| MemberAddress {
            id,
            incarnation: self.rows.get(&id).map_or(0, |row| row.incarnation),
            urls: peer_urls(id).collect(),
            // A member without a leader may have a new address that the voters do not know. It
            // therefore connects to the voters itself, once discovery has found them.
            keep_alive: is_voter(id)
                && (is_voter(me) || (leader.is_none() && self.hints.contains_key(&id))),
            key: self.latest_row(id).map_or_else(Bytes::new, |row| row.key.clone()),
            is_voter: is_voter(id),
            keep_bulk_alive: false,
        };
        let is_leaving = |id: &NodeId| self.rows.contains_key(id);
        let leaving = membership.removed.iter().copied().filter(is_leaving);
        let members = membership.members().chain(leaving).filter(|id| *id != me).map(address);
        let reported =
            self.initial_voters.iter().filter(|(id, _)| membership.is_unknown() && **id != me);
        PeerTable {
            members: members
                .chain(reported.map(|(id, row)| initial_voter_address(*id, row)))
                .collect(),
            removed: membership.removed.iter().copied().filter(|id| !is_leaving(id)).collect(),
            member_list: self.entries(membership),
            accepts_guests: leader != Some(me),
            has_leader: leader.is_some(),
        }
    }
}

/// A voter that a newly admitted board connects to, so that the leader notices the board and sends
/// it the membership.
///
/// `is_voter` is false because it would allow the peer to fetch the CA key. The bulk connection
/// stays open because the voter may have to send its store, and may be unable to dial this board.
fn initial_voter_address(id: NodeId, row: &MemberRow) -> MemberAddress {
    MemberAddress {
        id,
        incarnation: row.incarnation,
        urls: urls(row),
        keep_alive: true,
        key: row.key.clone(),
        is_voter: false,
        keep_bulk_alive: true,
    }
}

fn urls(row: &MemberRow) -> Vec<PeerUrl> {
    row.peer_urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).collect()
}

#[cfg(test)]
mod tests {
    use solder_base::types::{EntryId, ProposalId};

    use super::*;

    #[test]
    fn who_has_no_leader_calls_whom_it_found() {
        let rows = [1, 2, 3].map(|id| (NodeId(id), MemberRow::default().encode()));
        let members = Membership::from_voters([NodeId(1), NodeId(2)]);
        let members =
            members.with_change(MembershipChange::AddLearner(NodeId(3))).expect("a new one");
        let mut member_table = MemberTable::new(&rows);
        let kept = |member_table: &MemberTable, leader| {
            let peer_table =
                member_table.peer_table(&members, NodeId(3), leader).members.into_iter();
            peer_table
                .filter(|member| member.keep_alive)
                .map(|member| member.id.0)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            kept(&member_table, None),
            [0; 0],
            "an election is no reason for a hundred learners to call everybody"
        );
        assert!(
            member_table
                .add_url_hint(NodeId(2), PeerUrl::parse("https://10.0.0.2:2380").expect("a URL"))
        );
        assert_eq!(
            (kept(&member_table, None), kept(&member_table, Some(NodeId(1)))),
            (vec![2], vec![])
        );
    }

    #[test]
    fn who_was_let_in_and_never_called_calls_those_it_was_told_of() {
        let url = |host: &str| PeerUrl::parse(&format!("https://{host}:1")).expect("a URL");
        let entry = |id, is_learner| {
            let row = MemberRow { peer_urls: vec![url("was").to_string()], ..MemberRow::default() };
            ListedMember { id: NodeId(id), is_learner, row: row.encode() }
        };
        let call = |members: &[(u64, bool)]| MemberList {
            cluster: solder_base::types::ClusterId(9),
            member: NodeId(2),
            members: members.iter().map(|(id, is_learner)| entry(*id, *is_learner)).collect(),
            removed: Default::default(),
        };
        let (mut member_table, me) = (MemberTable::default(), NodeId(7));
        assert!(
            member_table.set_initial_members(
                call(&[(1, false), (2, false), (3, true), (7, true)]),
                url("is")
            )
        );
        assert!(
            !member_table.set_initial_members(call(&[(1, false), (2, false)]), url("is")),
            "learners do not count"
        );
        let blank = member_table.peer_table(&Membership::default(), me, None);
        let called = blank.members.iter().map(|member| {
            (member.id.0, member.urls.clone(), member.keep_alive && member.keep_bulk_alive)
        });
        assert_eq!(
            called.collect::<Vec<_>>(),
            [(1, vec![url("was")], true), (2, vec![url("is"), url("was")], true)]
        );
        let known = member_table.peer_table(&Membership::from_voters([NodeId(1)]), me, None);
        assert_eq!(known.members.len(), 1, "the list of members is there");
    }

    #[test]
    fn who_is_about_to_be_a_member_is_called_where_it_was_found() {
        let url = |host: &str| PeerUrl::parse(&format!("https://{host}:1")).expect("a URL");
        let at = |host: &str| {
            MemberRow { peer_urls: vec![url(host).to_string()], ..MemberRow::default() }.encode()
        };
        let mut member_table = MemberTable::new(&[(NodeId(1), at("me"))]);
        assert!(!member_table.add_url_hint(NodeId(2), url("is")), "the member is unknown");
        let change = MembershipChange::AddLearner(NodeId(2));
        let payload = Payload::Membership { id: ProposalId::default(), change, info: at("was") };
        member_table.on_appended(&Entry { id: EntryId::default(), payload });
        let two = Membership::from_voters([1, 2].map(NodeId));
        let called = |member_table: &MemberTable| {
            member_table.peer_table(&two, NodeId(1), None).members.remove(0).urls
        };
        assert!(member_table.add_url_hint(NodeId(2), url("is")));
        assert_eq!(called(&member_table), [url("was"), url("is")]);
        // Applying the addition keeps the discovered URL. Publishing a new URL replaces it.
        member_table.update(&[(NodeId(1), at("me")), (NodeId(2), at("was"))]);
        assert_eq!(called(&member_table), [url("was"), url("is")]);
        member_table.update(&[(NodeId(1), at("me")), (NodeId(2), at("now"))]);
        assert_eq!(called(&member_table), [url("now")]);
    }

    #[test]
    fn a_board_does_not_call_itself_by_another_name() {
        let row = |url: &str| MemberRow { peer_urls: vec![url.into()], ..MemberRow::default() };
        let rows = [(1, "https://a:1"), (2, "https://b:1"), (3, "https://b:1")];
        let member_table = MemberTable::new(&rows.map(|(id, url)| (NodeId(id), row(url).encode())));
        let members = Membership::from_voters([1, 2, 3].map(NodeId));
        let peer_table = member_table.peer_table(&members, NodeId(3), None).members.into_iter();
        assert_eq!(peer_table.map(|member| member.urls.len()).collect::<Vec<_>>(), [1, 0]);
    }

    #[test]
    fn who_is_removed_goes_once_that_is_applied() {
        let rows = |ids: &[u64]| -> Vec<(NodeId, Bytes)> {
            ids.iter().map(|id| (NodeId(*id), MemberRow::default().encode())).collect()
        };
        let three = Membership::from_voters([1, 2, 3].map(NodeId));
        let two = three.with_change(MembershipChange::Remove(NodeId(3))).expect("a member");
        let known = |peer_table: &PeerTable| {
            peer_table.members.iter().map(|member| member.id.0).collect::<Vec<_>>()
        };
        let mut member_table = MemberTable::new(&rows(&[1, 2, 3]));
        let peer_table = member_table.peer_table(&two, NodeId(1), None);
        assert_eq!((known(&peer_table), peer_table.removed.len()), (vec![2, 3], 0));
        assert!(!peer_table.members[1].keep_alive, "it does not vote any more");
        member_table.update(&rows(&[1, 2]));
        let peer_table = member_table.peer_table(&two, NodeId(1), None);
        assert_eq!((known(&peer_table), peer_table.removed), (vec![2], two.removed));
    }
}
