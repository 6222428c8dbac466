//! Builds the status of every board as JSON, with the wording of `solder member list` and
//! `solder endpoint status`.
//!
//! Only a board itself knows its disk usage, version and problems. `peers` fetches them from the
//! other boards.
//!
//! To add a per-board field, set it in `own_status` and copy it in `board_status`. `solder status`
//! reads it in `BoardStatus`, in `src/cli/commands/cluster/status.rs`.
//!
//! A condition is a problem or notice with a code and a fix. Its `member` is the ID of the board
//! that it is about, and is empty if it is about the whole cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use futures_lite::future::zip;
use serde_json::{Value, json};
use solder_base::input::{SizeStyle, Url, format_size};
use solder_base::logging;
use solder_base::signal::within;
use solder_base::types::{Error, KeyRange, NodeId};
use solder_client::rpc::{Condition, conditions};
use solder_cluster::health::DiskUsage;
use solder_cluster::member::{MemberInfo, MemberRole, Status};
use solder_raft_store::autopilot::Contact;

use super::Api;
use super::summary::conditions_of;
use crate::monitoring::Wear;
use crate::peers::PollError;

/// The timeout for fetching roles from the leader, which may have just failed. After it, the local
/// view is shown.
const ROLES_TIMEOUT: Duration = Duration::from_secs(1);

/// The fix for a lost quorum. The status shows it immediately, because its reader has time to
/// think. Error messages mention recovery only after ten minutes.
const NO_QUORUM_FIX: &str = "start the other boards, or repair the network. As a last resort, if \
    they are lost for good, run `sudo solder recover` on a board that is still online";

/// The key that names the board that `solder demo` cuts off.
const DEMO_KEY: &str = "demo/cut-off";

/// The status of the boards must not depend on the store.
const DEMO_KEY_TIMEOUT: Duration = Duration::from_millis(250);

/// The status of all boards at one point in time, as JSON text.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct ClusterStatus {
    /// The status of each board, by member ID.
    pub(crate) boards: BTreeMap<String, String>,
    pub(crate) cluster: String,
}

/// A short-lived cache of `ClusterStatus`, shared by all open web UIs. It is freed when the last of
/// them closes.
#[derive(Default)]
pub(super) struct StatusCache {
    entry: RefCell<Option<(Instant, Weak<ClusterStatus>)>>,
}

const CACHE_TTL: Duration = Duration::from_secs(1);

impl StatusCache {
    fn get(&self) -> Option<Rc<ClusterStatus>> {
        match &*self.entry.borrow() {
            Some((stored_at, status)) if stored_at.elapsed() < CACHE_TTL => status.upgrade(),
            _ => None,
        }
    }

    pub(super) fn clear(&self) {
        self.entry.take();
    }

    fn set(&self, status: &Rc<ClusterStatus>) {
        self.entry.replace(Some((Instant::now(), Rc::downgrade(status))));
    }
}

/// What this board knows about one member, which may be this board itself.
struct BoardFacts<'a> {
    info: &'a MemberInfo,
    /// Why the member is a voter or a learner, if the cluster chooses its voters automatically.
    role: Option<&'a MemberRole>,
    contact: Contact,
    /// The board's `own_status`, or the reason why it is unavailable.
    polled: Result<Value, PollError>,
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

    /// The hosts at which the other boards reach this board. Its client URL is often `localhost`.
    fn addresses(&self) -> Vec<String> {
        let mut hosts = Vec::new();
        for url in self.info.peer_urls.iter().filter_map(|url| Url::parse(url).ok()) {
            if !hosts.contains(&url.host) {
                hosts.push(url.host);
            }
        }
        hosts
    }

    /// Returns the board's `own_status`, or null if the poll has failed or the board is offline.
    fn reported(&self) -> &Value {
        match &self.polled {
            Ok(status) if !self.is_offline() => status,
            _ => &Value::Null,
        }
    }

    /// Explains a failed poll, unless a condition from `board_conditions` already does.
    fn poll_failure(&self) -> Option<String> {
        if self.is_offline() {
            return None;
        }
        match &self.polled {
            Ok(_) | Err(PollError::Timeout) => None,
            Err(error) => Some(error.to_string()),
        }
    }

    fn role_name(&self, leader: Option<NodeId>) -> &'static str {
        if leader == Some(self.info.id) {
            "leader"
        } else if self.info.is_learner {
            "learner"
        } else {
            "voter"
        }
    }
}

/// Returns this board's own status. `written` is its rate of disk writes, and `card` the estimated
/// lifetime of its SD card.
pub(crate) fn own_status(api: &Api) -> Value {
    let status = api.member.maintenance().status();
    let all_conditions = api.member.health().conditions();
    let (cluster, own): (Vec<_>, Vec<_>) = all_conditions.into_iter().partition(is_about_cluster);
    let wear = api.wear.measure();
    let disk = api.member.health().disk_usage();

    json!({
        "id": api.member.id().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "arch": env::consts::ARCH,
        "disk": describe_disk(&status, disk),
        "diskFreeBytes": disk.map(|disk| disk.free_bytes),
        "diskSizeBytes": disk.map(|disk| disk.size_bytes),
        "dbUsedBytes": status.db_in_use_bytes,
        "dbQuotaBytes": status.quota_bytes,
        "written": wear.as_ref().map(Wear::describe_rate),
        "card": wear.as_ref().and_then(Wear::describe_lifetime),
        "conditions": own,
        "notes": compat_notes(&own),
        "cluster": compat_notes(&cluster),
    })
}

fn is_about_cluster(condition: &Condition) -> bool {
    condition.member.is_empty()
}

/// Formats conditions as text for `solder status` of early 0.2.0, which does not support
/// conditions.
fn compat_notes(conditions: &[Condition]) -> Vec<String> {
    conditions.iter().map(Condition::to_string).collect()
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
pub(crate) async fn cluster_status(api: &Api) -> Result<Rc<ClusterStatus>, Error> {
    if let Some(status) = api.overview.cache.get() {
        return Ok(status);
    }

    let status = Rc::new(collect_status(api).await?);
    api.overview.cache.set(&status);
    Ok(status)
}

async fn collect_status(api: &Api) -> Result<ClusterStatus, Error> {
    let local_status = own_status(api);
    let leader = api.member.maintenance().status().leader;
    let (roles, all_conditions) = zip(fetch_roles(api), fetch_conditions(api)).await;

    let unreachable = api.member.health().unreachable_members(&roles);
    // The members whose reachability is not known yet, because the leader was just elected.
    let undecided = api.member.health().undecided(&roles);
    let has_autopilot = api.member.membership().has_autopilot();
    let linearizable = false;
    let members = api.member.membership().list(linearizable).await?;

    let mut boards = BTreeMap::new();
    for info in members {
        let role = if has_autopilot { roles.iter().find(|role| role.id == info.id) } else { None };
        let contact = contact_of(info.id, &unreachable, &undecided);
        let polled = if info.id == api.member.id() {
            Ok(local_status.clone())
        } else {
            api.overview.peers.status(info.id)
        };
        let board = BoardFacts { info: &info, role, contact, polled };

        let status = board_status(api, &board, leader, &all_conditions);
        boards.insert(info.id.to_string(), status.to_string());
    }

    let cut_off_board = demo_cut_off_board(api).await;
    let cluster_conditions: Vec<_> = all_conditions.into_iter().filter(is_about_cluster).collect();
    let cluster = json!({
        "conditions": cluster_conditions,
        "notes": local_status["cluster"],
        "hasLeader": leader.is_some(),
        "asked": api.member.name(),
        "demo": cut_off_board,
    });
    Ok(ClusterStatus { boards, cluster: cluster.to_string() })
}

/// Fetches the members' roles. Returns an empty list after an error or a timeout.
async fn fetch_roles(api: &Api) -> Vec<MemberRole> {
    match within(ROLES_TIMEOUT, api.member.membership().contacts()).await {
        Some(Ok(roles)) => roles,
        Some(Err(_)) | None => Vec::new(),
    }
}

/// Fetches the conditions of all boards and of the cluster.
async fn fetch_conditions(api: &Api) -> Vec<Condition> {
    let mut all_conditions = api.member.health().cluster_conditions().await;

    // `board_conditions` adds a separate condition for each offline board.
    all_conditions.retain(|condition| !condition.is(conditions::BOARD_OFFLINE));

    // Several members may report the same condition.
    let mut seen = BTreeSet::new();
    all_conditions
        .retain(|condition| seen.insert((condition.code.clone(), condition.member.clone())));

    for condition in &mut all_conditions {
        if condition.is(conditions::NO_QUORUM) {
            NO_QUORUM_FIX.clone_into(&mut condition.fix);
        }
    }
    all_conditions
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

/// Builds the JSON of one board. Its `state` is "away" for an offline board, "awaited" while its
/// reachability is not known yet, and otherwise "warning" or "good".
///
/// `why` and `since` describe the role. `isStale` means that the board misses changes although it
/// is online. `unreached` has details about an offline board, and `unknown` explains a failed poll.
/// A field that the board has not reported is null.
fn board_status(
    api: &Api,
    board: &BoardFacts<'_>,
    leader: Option<NodeId>,
    all_conditions: &[Condition],
) -> Value {
    let id = board.info.id;
    let offline_details =
        if board.is_offline() { api.member.health().describe_unreachable(id) } else { None };
    let conditions =
        board_conditions(api, board, offline_details.as_deref(), leader.is_some(), all_conditions);

    let state = match board.contact {
        Contact::Unreachable => "away",
        Contact::Pending => "awaited",
        Contact::Reachable if conditions.iter().any(Condition::needs_attention) => "warning",
        Contact::Reachable => "good",
    };
    let role_since_s = board.role.map(|role| role.since_s).filter(|&since_s| since_s > 0);
    let notes = if board.is_offline() { Vec::new() } else { compat_notes(&conditions) };
    let reported = board.reported();

    json!({
        "id": id.to_string(),
        "name": board.name(),
        "role": board.role_name(leader),
        "why": board.role.map(|role| &role.why),
        "since": role_since_s.map(logging::format_utc),
        "state": state,
        "isStale": conditions.iter().any(Condition::makes_stale),
        "conditions": conditions,
        "unreached": offline_details,
        "isHere": id == api.member.id(),
        "version": reported["version"],
        "arch": reported["arch"],
        "addresses": board.addresses(),
        "peerURLs": board.info.peer_urls,
        "clientURLs": board.info.client_urls,
        "disk": reported["disk"],
        "diskFreeBytes": reported["diskFreeBytes"],
        "diskSizeBytes": reported["diskSizeBytes"],
        "dbUsedBytes": reported["dbUsedBytes"],
        "dbQuotaBytes": reported["dbQuotaBytes"],
        "written": reported["written"],
        "card": reported["card"],
        "notes": notes,
        "unknown": board.poll_failure(),
    })
}

/// Selects the conditions that are about `board`. Adds a condition if the board is offline, or if
/// its poll has timed out.
fn board_conditions(
    api: &Api,
    board: &BoardFacts<'_>,
    offline_details: Option<&str>,
    has_leader: bool,
    all_conditions: &[Condition],
) -> Vec<Condition> {
    let id = board.info.id;
    let id_text = id.to_string();
    let mut found: Vec<Condition> =
        all_conditions.iter().filter(|condition| condition.member == id_text).cloned().collect();

    if board.is_offline() {
        // A board that has joined again shares its name with the member that it was before.
        let name_or_id =
            if api.member.health().has_unique_name(id) { board.name() } else { id_text };
        found.push(offline_condition(&name_or_id, offline_details, has_leader));
    } else if let Err(error @ PollError::Timeout) = &board.polled {
        let fix = "check whether its process is stopped or its disk is stuck";
        found.push(conditions::BOARD_UNRESPONSIVE.with(error.to_string(), fix));
    }

    // Conditions do not arrive over the peer connections from early 0.2.0 or earlier, or while
    // there is no leader. In those cases, take them from the polled status.
    let is_old_or_unknown = board.reported()["conditions"].is_null();
    let is_leaderless_peer = !has_leader && id != api.member.id();
    if is_old_or_unknown || is_leaderless_peer {
        found.extend(conditions_of(board.reported()));
    }

    found.into_iter().map(|condition| condition.about_board(id, board.name())).collect()
}

fn offline_condition(name_or_id: &str, details: Option<&str>, has_leader: bool) -> Condition {
    let details = match details {
        Some(details) => format!("offline ({details})"),
        None => "offline".to_owned(),
    };

    // Removing a member is a write, which needs a leader.
    let mut fix = "check its power, its network and its solder service".to_owned();
    if has_leader {
        fix += &format!(". If it is lost for good, run `solder member remove {name_or_id}`");
    }
    conditions::BOARD_OFFLINE.with(details, fix)
}
