//! `Members`: who the members are, and how to describe them in messages for operators.

use std::collections::BTreeMap;
use std::rc::Rc;

use solder_base::input::format_elapsed;
use solder_base::types::{ClusterId, Command, MemberRow, Membership, NodeId};
use solder_client::rpc::Condition;
use solder_peer::PeerReachability;

use crate::options::Options;
use crate::remedy::{self, Card, JoinCommand, Responders, Setup};
use crate::{MemberTable, WHOLE_CLUSTER};

/// The cluster as this member knows it.
#[derive(Clone)]
pub struct Members {
    pub(crate) options: Rc<Options>,
    /// According to the Raft log, including changes that are not committed yet.
    pub membership: Rc<Membership>,
    /// The replicated record (*row*) of each member, and the cluster's settings.
    pub member_table: Rc<MemberTable>,
    /// The corrected Unix times of role changes that were recorded while a board's clock was wrong,
    /// keyed by the timestamp in the member's row.
    pub role_time_corrections: BTreeMap<u64, u64>,
}

impl Members {
    /// The id of this member.
    pub fn id(&self) -> NodeId {
        self.options.ids.member
    }

    pub fn name(&self) -> String {
        self.member_table.name(self.id()).to_owned()
    }

    /// The IDs of this cluster and of the cluster that it was restored from (0 if there is none).
    /// Tokens of both are valid here.
    pub fn own_cluster_ids(&self) -> [ClusterId; 2] {
        [self.options.ids.cluster, ClusterId(self.member_table.cluster.follows)]
    }

    pub(crate) fn own_row(&self) -> Option<&MemberRow> {
        self.member_table.row(self.id())
    }

    /// Returns whether this is the only member.
    pub fn is_alone(&self) -> bool {
        self.membership.members().eq([self.id()])
    }

    /// Unlike `!is_alone`, this is false on a new board that does not know the membership yet.
    pub fn has_others(&self) -> bool {
        self.membership.members().any(|id| id != self.id())
    }

    pub fn voters(&self) -> Vec<NodeId> {
        self.membership.voters.iter().copied().collect()
    }

    pub fn is_voter(&self, id: NodeId) -> bool {
        self.membership.voters.contains(&id)
    }

    pub fn is_learner(&self, id: NodeId) -> bool {
        self.membership.learners.contains(&id)
    }

    /// The highest feature level that all members have published.
    pub fn common_level(&self) -> u32 {
        self.member_table.level(&self.membership)
    }

    /// Returns whether all members support this command. A cluster without a feature level is
    /// treated as level 1.
    pub fn is_supported_by_all(&self, command: &Command) -> bool {
        command.level() <= self.member_table.cluster.level.max(1)
    }

    /// The Unix time at which a member got its role, or 0 if that is unknown.
    pub fn role_since_s(&self, id: NodeId) -> u64 {
        let issued_s = self.member_table.row(id).map_or(0, |row| row.since_s);
        self.role_time_corrections.get(&issued_s).copied().unwrap_or(issued_s)
    }
}

/// Descriptions and advice.
impl Members {
    /// A member's name for display. Includes the id if the name is missing or not unique.
    pub fn display_name(&self, id: NodeId) -> String {
        let name = self.member_table.name(id);
        if name.is_empty() {
            return format!("member {id}");
        }

        let has_same_name = |other: NodeId| other != id && self.member_table.name(other) == name;
        let is_ambiguous = self.membership.members().any(has_same_name);
        if is_ambiguous { format!("{name} ({id})") } else { name.to_owned() }
    }

    /// A member's name, or its ID if it has not published a name.
    pub(crate) fn label(&self, id: NodeId) -> String {
        match self.member_table.name(id) {
            "" => id.to_string(),
            name => name.to_owned(),
        }
    }

    /// Describes a member as `member ID (NAME)`.
    pub fn describe_member(&self, member: NodeId) -> String {
        if member == WHOLE_CLUSTER {
            return "the whole cluster".to_owned();
        }

        let name = self.member_table.name(member);
        if name.is_empty() {
            format!("member {member}")
        } else {
            format!("member {member} ({name})")
        }
    }

    /// Marks a condition (a problem shown to operators) as being about member `id`.
    pub fn attribute_to(&self, id: NodeId, condition: Condition) -> Condition {
        condition.about_board(id, self.display_name(id))
    }

    /// Describes an unreachable peer: the address tried, the error and the duration.
    pub fn describe_unreachable(&self, link: &PeerReachability) -> String {
        let own_urls = self.member_table.peer_urls(self.id());
        let peer_urls = self.member_table.peer_urls(link.id);
        let shared_url = peer_urls.iter().find(|url| own_urls.contains(url));

        // A board does not dial its own URL, so there may be no attempt to describe.
        match shared_url {
            Some(url) if link.attempts.is_empty() => {
                format!("it has the same peer URL ({url}) as {}", self.display_name(self.id()))
            }
            _ => describe_unreachable(link),
        }
    }

    /// Advice to recover the cluster on this member.
    pub fn recovery_advice(&self, id: NodeId) -> String {
        let own = self.setup();
        let setup = if id == self.id() { own } else { own.of_other_boards() };
        let name = self.display_name(id);
        remedy::choose(Card::Member, None, Responders::Survivor(&name)).advice(setup)
    }

    /// Advice on how this board can rejoin without its data.
    pub fn rejoin_advice(&self) -> String {
        self.rejoin_advice_for(self.setup())
    }

    /// Like `rejoin_advice`, for the other boards.
    pub fn rejoin_advice_for_others(&self) -> String {
        self.rejoin_advice_for(self.setup().of_other_boards())
    }

    /// Like `rejoin_advice`, for the boards other than `keeper`. This board may be the only one.
    pub fn rejoin_advice_except(&self, keeper: NodeId) -> String {
        let is_only_other = self.membership.members().all(|id| id == keeper || id == self.id());
        if is_only_other && keeper != self.id() {
            self.rejoin_advice()
        } else {
            self.rejoin_advice_for_others()
        }
    }

    fn setup(&self) -> Setup<'_> {
        Setup::of(self.options.advice.is_service, &self.options.advice.data_dir)
    }

    fn rejoin_advice_for(&self, setup: Setup<'_>) -> String {
        // A cluster whose boards have their own TLS keys admits them only by invitation. The member
        // table normally shows that. A board that never reached the others has only its options to
        // go by.
        let is_newly_invited =
            !self.member_table.has_other_rows(self.id()) && self.options.advice.uses_board_keys;

        let is_static = !is_newly_invited && !self.member_table.uses_board_keys();
        let join = JoinCommand::Fresh.advice(setup, is_static);
        if is_static {
            format!(
                "run {join}. Add the board with `solder member add`, and start it with \
                 --initial-cluster-state existing"
            )
        } else {
            format!("run {join} with a URL from `solder invite`")
        }
    }
}

/// Describes the attempts to reach a peer, as in `10.0.0.2:2380, connection refused, for 40 s`.
pub fn describe_unreachable(link: &PeerReachability) -> String {
    let mut parts = Vec::new();
    for (url, _) in &link.attempts {
        let address = url.address();
        if parts.contains(&address) {
            continue;
        }

        // Several URLs can have one address, for example with and without TLS.
        let attempts = link.attempts.iter().filter(|(other, _)| other.address() == address);
        let mut errors: Vec<String> = attempts.filter_map(|(_, error)| error.clone()).collect();
        errors.dedup();

        parts.push(address);
        parts.extend(errors);
    }

    let unreachable_for = link.unreachable_for().unwrap_or_default();
    parts.push(format!("for {}", format_elapsed(unreachable_for)));
    parts.join(", ")
}

/// The name of a command in log messages.
pub fn command_name(command: &Command) -> &'static str {
    match command {
        Command::Put(_) => "put",
        Command::DeleteRange(_) => "delete",
        Command::Txn(_) => "transaction",
        Command::Compact { .. } => "compaction",
        Command::LeaseGrant { .. } => "lease grant",
        Command::LeaseRevoke { .. } => "lease revoke",
        Command::LeaseCheckpoint { .. } => "lease checkpoint",
        Command::Alarm(_) => "alarm",
        Command::Publish { .. } => "member publication",
        Command::UpdateMember { .. } => "member update",
        Command::UpdateCluster(_) => "cluster update",
        Command::Identify { .. } => "member identification",
        Command::Autopilot(_) => "autopilot",
        Command::Amend { .. } => "member amendment",
        Command::Auth(_) => "user or role change",
        Command::Probe => "probe",
    }
}
