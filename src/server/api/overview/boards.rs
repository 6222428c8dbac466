//! Builds the status of every board as JSON, with the wording of `solder member list` and
//! `solder endpoint status`.
//!
//! Only a board itself knows its disk usage, version and problems. `peers` fetches them from the
//! other boards.
//!
//! To add a per-board field, set it in `own_status` and copy it in `board_status`. `solder status`
//! reads it in `Board`.
//!
//! A condition is a problem or notice with a code and a fix. Its `member` is the ID of the board
//! that it is about, and is empty if it is about the whole cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use futures_lite::future::zip;
use serde_json::{Value, json};
use solder_base::input::{SizeStyle, format_size};
use solder_base::logging;
use solder_base::signal::within;
use solder_base::types::{Error, KeyRange, NodeId};
use solder_client::rpc::{Condition, conditions};
use solder_core::autopilot::Contact;
use solder_node::member::{MemberInfo, MemberRole, Status};

use super::Api;
use super::summary::conditions_of;
use crate::api::monitoring::Wear;
use crate::api::peers::PollError;

/// The timeout for fetching roles from the leader, which may have just failed. After it, the local
/// view is shown.
const ROLES_TIMEOUT: Duration = Duration::from_secs(1);

/// The fix for a lost quorum. The status shows it immediately, because its reader has time to
/// think. Error messages mention recovery only after ten minutes.
const NO_QUORUM_FIX: &str = "start the other boards, or repair the network. As a last resort, if they are lost for good, run `sudo solder \
                           recover` on a board that is still online";

/// The key that names the board that `solder demo` cuts off.
const DEMO_KEY: &str = "demo/cut-off";

/// The status of all boards at one point in time, as JSON text.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct ClusterStatus {
    /// The status of each board, by member ID.
    pub(crate) boards: BTreeMap<String, String>,
    pub(crate) cluster: String,
    /// The names of the boards that are offline.
    pub(crate) offline: Vec<String>,
}

/// A short-lived cache of `ClusterStatus`, shared by all open web UIs. It is freed when the last of
/// them closes.
pub(super) type StatusCache = RefCell<Option<(Instant, Weak<ClusterStatus>)>>;

const CACHE_TTL: Duration = Duration::from_secs(1);

/// Returns this board's own status.
pub(super) fn own_status(api: &Api) -> Value {
    let status = api.member.maintenance().status();
    let (cluster, own): (Vec<_>, Vec<_>) =
        api.member.health().conditions().into_iter().partition(|item| item.member.is_empty());
    let wear = api.wear.measure();
    json!({
        "id": api.member.id().to_string(),
        "version": env!("CARGO_PKG_VERSION"),
        "disk": describe_disk(api, &status),
        "written": wear.as_ref().map(Wear::describe_rate),
        "card": wear.as_ref().and_then(Wear::describe_lifetime),
        "conditions": own,
        "notes": compat_notes(&own),
        "cluster": compat_notes(&cluster),
    })
}

/// Formats conditions as text for `solder status` of early 0.2.0, which does not support
/// conditions.
fn compat_notes(conditions: &[Condition]) -> Vec<String> {
    conditions.iter().map(Condition::to_string).collect()
}

fn describe_disk(api: &Api, status: &Status) -> String {
    let size = |bytes| format_size(bytes, SizeStyle::Plain);
    let data =
        format!("{} of the {} quota used", size(status.db_in_use_bytes), size(status.quota_bytes));
    match api.member.health().disk_usage() {
        Some(disk) => {
            format!(
                "{data}; {} of {} free on the disk",
                size(disk.free_bytes),
                size(disk.size_bytes)
            )
        }
        None => data,
    }
}

pub(crate) async fn cluster_status(api: &Api) -> Result<Rc<ClusterStatus>, Error> {
    let cached = api.overview.cache.borrow().clone().filter(|(at, _)| at.elapsed() < CACHE_TTL);
    if let Some(status) = cached.and_then(|(_, status)| status.upgrade()) {
        return Ok(status);
    }
    let status = Rc::new(collect_status(api).await?);
    api.overview.cache.replace(Some((Instant::now(), Rc::downgrade(&status))));
    Ok(status)
}

async fn collect_status(api: &Api) -> Result<ClusterStatus, Error> {
    let me = own_status(api);
    let leader = api.member.maintenance().status().leader;
    let (roles, mut all) = zip(fetch_roles(api), api.member.health().cluster_conditions()).await;
    // Several members may report the same condition. `board_status` adds a separate condition for
    // each offline board.
    let mut seen = BTreeSet::new();
    all.retain(|item| {
        !item.is(conditions::BOARD_OFFLINE) && seen.insert((item.code.clone(), item.member.clone()))
    });
    all.iter_mut()
        .filter(|item| item.is(conditions::NO_QUORUM))
        .for_each(|item| NO_QUORUM_FIX.clone_into(&mut item.fix));
    let mut offline = Vec::new();
    let unreached = api.member.health().unreachable_members(&roles);
    // The members whose reachability is not known yet, because the leader was just elected.
    let awaited = api.member.health().undecided(&roles);
    let has_autopilot = api.member.membership().has_autopilot();
    let linearizable = false;
    let boards = api.member.membership().list(linearizable).await?.into_iter().map(|info| {
        let role = roles.iter().find(|role| has_autopilot && role.id == info.id);
        let contact = match () {
            () if unreached.contains(&info.id) => Contact::Unreachable,
            () if awaited.contains(&info.id) => Contact::Pending,
            () => Contact::Reachable,
        };
        let known = if info.id == api.member.id() {
            Ok(me.clone())
        } else {
            api.overview.peers.status(info.id)
        };
        offline.extend((contact == Contact::Unreachable).then(|| info.name.clone()));
        (
            info.id.to_string(),
            board_status(api, &info, role, leader, contact, known, &all).to_string(),
        )
    });
    let boards = boards.collect();
    let demo = api.member.read_local(KeyRange::single(DEMO_KEY.as_bytes())).await?.0;
    let cut_off = demo.first().map(|row| String::from_utf8_lossy(&row.value).into_owned());
    let cluster = json!({
        "conditions": all.iter().filter(|item| item.member.is_empty()).collect::<Vec<_>>(),
        "notes": me["cluster"],
        "hasLeader": leader.is_some(),
        "asked": api.member.name(),
        "demo": cut_off,
    });
    Ok(ClusterStatus { boards, cluster: cluster.to_string(), offline })
}

/// Fetches the members' roles. Returns an empty list after an error or a timeout.
async fn fetch_roles(api: &Api) -> Vec<MemberRole> {
    within(ROLES_TIMEOUT, api.member.membership().contacts())
        .await
        .and_then(Result::ok)
        .unwrap_or_default()
}

/// Builds the JSON of one board. `known` is the board's `own_status`, or the reason why it is
/// unavailable. `all` holds the conditions of all boards and of the cluster.
///
/// An offline board, or a board whose poll has timed out, gets a matching condition. Any other
/// failure of the poll only appears as text in the field `unknown`. `state` is "away" for an
/// offline board, "awaited" while its reachability is not known yet, and otherwise "warning" or
/// "good".
fn board_status(
    api: &Api,
    info: &MemberInfo,
    role: Option<&MemberRole>,
    leader: Option<NodeId>,
    contact: Contact,
    known: Result<Value, PollError>,
    all: &[Condition],
) -> Value {
    let kind = match () {
        () if leader == Some(info.id) => "leader",
        () if info.is_learner => "learner",
        () => "voter",
    };
    let name = if info.name.is_empty() { format!("member {}", info.id) } else { info.name.clone() };
    let mut own: Vec<Condition> =
        all.iter().filter(|item| item.member == info.id.to_string()).cloned().collect();
    let is_offline = contact == Contact::Unreachable;
    let unreached =
        if is_offline { api.member.health().describe_unreachable(info.id) } else { None };
    let (known, unknown) = match known {
        _ if is_offline => {
            // A board that has joined again shares its name with the member that it was before.
            let selector = if api.member.health().has_unique_name(info.id) {
                name.clone()
            } else {
                info.id.to_string()
            };
            own.push(offline_condition(&selector, unreached.as_deref(), leader.is_some()));
            (Value::Null, None)
        }
        Ok(known) => (known, None),
        Err(PollError::Timeout(error)) => {
            let fix = "check whether its process is stopped or its disk is stuck";
            own.push(conditions::BOARD_UNRESPONSIVE.with(error.to_string(), fix));
            (Value::Null, None)
        }
        Err(error) => (Value::Null, Some(error.to_string())),
    };
    // Conditions do not arrive over the peer connections from early 0.2.0 or earlier, or while
    // there is no leader. In those cases, take them from the polled status.
    let is_old_or_unknown = known["conditions"].is_null();
    let is_leaderless_peer = leader.is_none() && info.id != api.member.id();
    if is_old_or_unknown || is_leaderless_peer {
        own.extend(conditions_of(&known));
    }
    let own: Vec<Condition> =
        own.into_iter().map(|item| item.about_board(info.id, name.clone())).collect();
    let state = match contact {
        Contact::Unreachable => "away",
        Contact::Pending => "awaited",
        Contact::Reachable if own.iter().any(Condition::needs_attention) => "warning",
        Contact::Reachable => "good",
    };
    json!({
        "id": info.id.to_string(),
        "name": name,
        "role": kind,
        "why": role.map(|role| role.why.clone()),
        "since": role.filter(|role| role.since_s > 0).map(|role| logging::format_utc(role.since_s)),
        "state": state,
        "isStale": own.iter().any(Condition::makes_stale),
        "conditions": own,
        "unreached": unreached,
        "isHere": info.id == api.member.id(),
        "version": known["version"],
        "disk": known["disk"],
        "written": known["written"],
        "card": known["card"],
        "notes": compat_notes(if is_offline { &[] } else { &own }),
        "unknown": unknown,
    })
}

fn offline_condition(name_or_id: &str, how: Option<&str>, has_leader: bool) -> Condition {
    let details = how.map_or("offline".to_owned(), |how| format!("offline ({how})"));
    let remove = if has_leader {
        format!(". If it is lost for good, run `solder member remove {name_or_id}`")
    } else {
        String::new()
    };
    conditions::BOARD_OFFLINE
        .with(details, format!("check its power, its network and its solder service{remove}"))
}
