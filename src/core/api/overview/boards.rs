//! Builds each [`BoardStatus`] from this board's view of the cluster and the `BoardReport` that
//! `peers` has fetched. The wording is that of `solder member list` and `solder endpoint status`.
//!
//! To report something new about a board, add it to [`BoardDetails`] and set it in `own_report`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::env;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use futures_lite::future::zip;
use solder_base::input::{SizeStyle, Url, format_size};
use solder_base::logging;
use solder_base::signal::within;
use solder_base::types::{Error, KeyRange, NodeId};
use solder_client::rpc::{Condition, conditions};
use solder_engine::MemberInfo;
use solder_event_loop::MemberRole;
use solder_health::DiskUsage;
use solder_member::Status;
use solder_replica::autopilot::Contact;

use crate::Api;
use crate::monitoring::Wear;
use crate::peers::{PollError, PollResult};
use crate::status::{BoardDetails, BoardReport, BoardRole, BoardState, BoardStatus, ClusterInfo};

/// A poll first lists the members, and its requests should time out before it does.
const POLL_MARGIN: Duration = Duration::from_millis(500);

/// Replaces the other fixes, because a board that is refused for its version is not lost.
const TOO_OLD_FIX: &str = "upgrade every board that is refused for its version";

/// The key that names the board that `solder demo` cuts off.
const DEMO_KEY: &str = "demo/cut-off";

/// The status of the boards must not depend on the store.
const DEMO_KEY_TIMEOUT: Duration = Duration::from_millis(250);

/// The status of all boards at one point in time.
#[derive(Default, PartialEq)]
pub struct BoardsSnapshot {
    /// Sorted by ID.
    pub boards: Vec<BoardStatus>,
    pub cluster: ClusterInfo,
}

/// A short-lived cache, shared by all open web UIs. It is freed when the last of them closes.
#[derive(Default)]
pub(super) struct StatusCache {
    entry: RefCell<Option<(Instant, Weak<BoardsSnapshot>)>>,
}

const CACHE_TTL: Duration = Duration::from_secs(1);

impl StatusCache {
    fn get(&self) -> Option<Rc<BoardsSnapshot>> {
        match &*self.entry.borrow() {
            Some((stored_at, status)) if stored_at.elapsed() < CACHE_TTL => status.upgrade(),
            _ => None,
        }
    }

    fn set(&self, status: &Rc<BoardsSnapshot>) {
        self.entry.replace(Some((Instant::now(), Rc::downgrade(status))));
    }
}

/// What this board knows about one member, which may be this board itself.
struct BoardFacts<'a> {
    info: &'a MemberInfo,
    /// Why the member is a voter or a learner, if the cluster chooses its voters automatically.
    role: Option<&'a MemberRole>,
    contact: Contact,
    polled: PollResult,
}

impl BoardFacts<'_> {
    fn is_offline(&self) -> bool {
        self.contact == Contact::Unreachable
    }

    /// A member has no name until it has started for the first time.
    fn name(&self) -> String {
        if self.info.name.is_empty() {
            format!("member {}", self.info.id)
        } else {
            self.info.name.clone()
        }
    }

    fn addresses(&self) -> Vec<String> {
        let mut hosts = Vec::new();
        for url in self.info.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
            if !hosts.contains(&url.host) {
                hosts.push(url.host);
            }
        }
        hosts
    }

    /// Returns `None` if the poll has failed or the board is offline.
    fn report(&self) -> Option<&BoardReport> {
        if self.is_offline() { None } else { self.polled.as_deref().ok() }
    }

    /// Explains a failed poll, unless a condition from `board_conditions` already does.
    fn poll_failure(&self, api: &Api) -> Option<String> {
        if api.member.health().has_storage_failed() && self.info.id != api.member.id() {
            return Some(format!("{} cannot contact it without storage", api.member.name()));
        }
        if self.is_offline() {
            return None;
        }
        match &self.polled {
            Ok(_) | Err(PollError::Timeout) => None,
            Err(error) => Some(error.to_string()),
        }
    }

    fn current_role(&self, leader: Option<NodeId>) -> BoardRole {
        if leader == Some(self.info.id) {
            BoardRole::Leader
        } else if self.info.is_learner {
            BoardRole::Learner
        } else {
            BoardRole::Voter
        }
    }
}

pub(crate) fn own_report(api: &Api) -> BoardReport {
    let status = api.member.maintenance().status();
    let mut conditions = api.member.health().conditions();
    conditions.retain(|condition| !is_about_cluster(condition));
    let wear = api.wear.measure();
    let disk = api.member.health().disk_usage();

    let details = BoardDetails {
        version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        arch: Some(env::consts::ARCH.to_owned()),
        disk: Some(describe_disk(&status, disk)),
        disk_free_bytes: disk.map(|disk| disk.free_bytes),
        disk_size_bytes: disk.map(|disk| disk.size_bytes),
        db_used_bytes: Some(status.db_in_use_bytes),
        db_quota_bytes: Some(status.quota_bytes),
        write_rate: wear.as_ref().map(Wear::describe_rate),
        card_lifetime: wear.as_ref().and_then(Wear::describe_lifetime),
    };
    BoardReport {
        id: api.member.id().to_string(),
        details,
        conditions,
        alerts: api.overview.unelected_alerts.borrow().clone(),
    }
}

fn is_about_cluster(condition: &Condition) -> bool {
    condition.member.is_empty()
}

fn describe_disk(status: &Status, disk: Option<DiskUsage>) -> String {
    let used = format_size(status.db_in_use_bytes, SizeStyle::Plain);
    let quota = format_size(status.quota_bytes, SizeStyle::Plain);
    let store_usage = format!("{used} of the {quota} quota used");

    let Some(disk) = disk else { return store_usage };
    let free = format_size(disk.free_bytes, SizeStyle::Plain);
    let total = format_size(disk.size_bytes, SizeStyle::Plain);
    format!("{store_usage}; {free} of {total} free on the disk")
}

/// Returns the status of all boards, from the cache if possible.
pub async fn snapshot(api: &Api) -> Result<Rc<BoardsSnapshot>, Error> {
    match api.overview.cache.get() {
        Some(status) => Ok(status),
        None => take_snapshot(api, async {}).await,
    }
}

/// Like `snapshot`, but polls the other boards for their reports, and never uses the cache.
pub(super) async fn polled_snapshot(api: &Api) -> Result<Rc<BoardsSnapshot>, Error> {
    let poll = api.overview.peers.poll_now(&api.member);
    let timeout = api.member.call_timeouts().quorum + POLL_MARGIN;
    take_snapshot(api, within(timeout, poll)).await
}

/// All requests to other boards run concurrently, so that together they fit a command's timeout.
async fn take_snapshot(api: &Api, poll: impl Future) -> Result<Rc<BoardsSnapshot>, Error> {
    let asked_leader = api.member.maintenance().status().leader;
    let requests = zip(fetch_roles(api), api.member.health().remote_conditions());
    let (_, (roles, remote_conditions)) = zip(poll, requests).await;

    // The leader may have been lost during the wait.
    let leader = api.member.maintenance().status().leader;
    let roles = if leader == asked_leader { roles } else { Vec::new() };
    let all_conditions = combine_conditions(api, remote_conditions);
    let local_report = Rc::new(own_report(api));

    let unreachable = api.member.health().unreachable_members(&roles);
    // The members whose reachability is not known yet, because the leader was just elected.
    let undecided = api.member.health().undecided(&roles);
    let has_autopilot = api.member.membership().has_autopilot();
    let linearizable = false;
    let members = api.member.membership().list(linearizable).await?;

    let mut boards = Vec::with_capacity(members.len());
    for info in members {
        let role = if has_autopilot { roles.iter().find(|role| role.id == info.id) } else { None };
        // A board with failed storage has closed its connections, so it cannot judge the others.
        let contact = if api.member.health().has_storage_failed() && info.id != api.member.id() {
            Contact::Pending
        } else {
            contact_of(info.id, &unreachable, &undecided)
        };
        let polled = if info.id == api.member.id() {
            Ok(local_report.clone())
        } else {
            api.overview.peers.status(info.id)
        };
        let board = BoardFacts { info: &info, role, contact, polled };
        boards.push(board_status(api, &board, leader, &all_conditions));
    }
    boards.sort_by(|left, right| left.id.cmp(&right.id));

    let cluster = ClusterInfo {
        demo_cut_off_board: demo_cut_off_board(api).await,
        has_leader: leader.is_some(),
        responding_board: api.member.name(),
        conditions: all_conditions.into_iter().filter(is_about_cluster).collect(),
        voter_check: api.overview.peers.voter_check(),
    };
    let status = Rc::new(BoardsSnapshot { boards, cluster });
    api.overview.cache.set(&status);
    Ok(status)
}

/// Fetches the members' roles. Returns an empty list if the leader fails to respond.
async fn fetch_roles(api: &Api) -> Vec<MemberRole> {
    match within(api.member.call_timeouts().details, api.member.membership().contacts()).await {
        Some(Ok(roles)) => roles,
        Some(Err(_)) | None => Vec::new(),
    }
}

/// Returns the conditions of all boards and of the cluster.
fn combine_conditions(api: &Api, remote: Vec<Condition>) -> Vec<Condition> {
    let mut all_conditions = api.member.health().with_own_conditions(remote);

    // `board_conditions` adds a separate condition for each offline board.
    all_conditions.retain(|condition| !condition.is(conditions::BOARD_OFFLINE));

    // Several members may report the same condition.
    let mut seen = BTreeSet::new();
    all_conditions
        .retain(|condition| seen.insert((condition.code.clone(), condition.member.clone())));

    for condition in &mut all_conditions {
        if condition.is(conditions::NO_QUORUM) {
            condition.fix = no_quorum_fix(api);
        }
    }
    all_conditions
}

/// The status mentions recovery immediately, because its reader has time to think. Error messages
/// do so only after ten minutes.
fn no_quorum_fix(api: &Api) -> String {
    let health = api.member.health();
    if !health.too_old_members().is_empty() {
        return TOO_OLD_FIX.to_owned();
    }
    format!(
        "{}. As a last resort, if they are lost for good, {}",
        conditions::NO_QUORUM.fix(),
        health.recovery_advice()
    )
}

fn contact_of(id: NodeId, unreachable: &[NodeId], undecided: &[NodeId]) -> Contact {
    if unreachable.contains(&id) {
        Contact::Unreachable
    } else if undecided.contains(&id) {
        Contact::Pending
    } else {
        Contact::Reachable
    }
}

async fn demo_cut_off_board(api: &Api) -> Option<String> {
    let read = api.member.read_local(KeyRange::single(DEMO_KEY.as_bytes()));
    let (rows, _) = within(DEMO_KEY_TIMEOUT, read).await?.ok()?;
    rows.first().map(|row| String::from_utf8_lossy(&row.value).into_owned())
}

fn board_status(
    api: &Api,
    board: &BoardFacts<'_>,
    leader: Option<NodeId>,
    all_conditions: &[Condition],
) -> BoardStatus {
    let id = board.info.id;
    let offline_reason =
        if board.is_offline() { api.member.health().describe_unreachable(id) } else { None };
    let conditions =
        board_conditions(api, board, offline_reason.as_deref(), leader, all_conditions);

    let state = match board.contact {
        Contact::Unreachable => BoardState::Offline,
        Contact::Pending => BoardState::Unknown,
        Contact::Reachable if conditions.iter().any(Condition::needs_attention) => {
            BoardState::Warning
        }
        Contact::Reachable => BoardState::Good,
    };
    let role_since_s = board.role.map(|role| role.since_s).filter(|&since_s| since_s > 0);

    BoardStatus {
        id: id.to_string(),
        name: board.name(),
        role: board.current_role(leader),
        role_reason: board.role.map(|role| role.why.clone()),
        role_since: role_since_s.map(logging::format_utc),
        state,
        is_stale: conditions.iter().any(Condition::makes_stale),
        is_here: id == api.member.id(),
        addresses: board.addresses(),
        peer_urls: board.info.peer_urls.clone(),
        client_urls: board.info.client_urls.clone(),
        details: board.report().map(|report| report.details.clone()).unwrap_or_default(),
        poll_failure: board.poll_failure(api),
        offline_reason,
        conditions,
    }
}

/// Selects the conditions that are about `board`. Adds a condition if the board is offline, or if
/// its poll has timed out.
fn board_conditions(
    api: &Api,
    board: &BoardFacts<'_>,
    offline_reason: Option<&str>,
    leader: Option<NodeId>,
    all_conditions: &[Condition],
) -> Vec<Condition> {
    let id = board.info.id;
    let id_text = id.to_string();
    let mut found: Vec<Condition> =
        all_conditions.iter().filter(|condition| condition.member == id_text).cloned().collect();

    let is_unresponsive = |condition: &Condition| condition.is(conditions::BOARD_UNRESPONSIVE);
    if board.is_offline() {
        found.retain(|condition| !is_unresponsive(condition));
        // A board that has joined again shares its name with the member that it was before.
        let name_or_id =
            if api.member.health().has_unique_name(id) { board.name() } else { id_text };
        let mut condition = offline_condition(api, &name_or_id, offline_reason, leader.is_some());
        if api.member.health().too_old_members().contains(&id) {
            TOO_OLD_FIX.clone_into(&mut condition.fix);
        }
        found.push(condition);
    } else if let Err(error @ PollError::Timeout) = &board.polled {
        found.retain(|condition| !is_unresponsive(condition));
        found.push(conditions::BOARD_UNRESPONSIVE.report(error.to_string()));
    }

    // `all_conditions` may lack the conditions of the other boards.
    let is_incomplete = leader.is_none() || all_conditions.iter().any(is_unresponsive);
    if let Some(report) = board.report()
        && is_incomplete
        && id != api.member.id()
    {
        found.retain(|known| report.conditions.iter().all(|polled| polled.code != known.code));
        found.extend_from_slice(&report.conditions);
    }

    found.into_iter().map(|condition| condition.about_board(id, board.name())).collect()
}

fn offline_condition(
    api: &Api,
    name_or_id: &str,
    details: Option<&str>,
    has_leader: bool,
) -> Condition {
    let details = match details {
        Some(details) => format!("offline ({details})"),
        None => "offline".to_owned(),
    };

    // Removing a member is a write, which needs a leader.
    let mut fix = conditions::BOARD_OFFLINE.fix().to_owned();
    if has_leader {
        fix += &format!(". {}", api.member.health().replacement_advice(name_or_id));
    }
    conditions::BOARD_OFFLINE.with(details, fix)
}
