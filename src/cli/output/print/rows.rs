//! Converts tabular responses to rows. The `simple` format joins the cells with commas, and `table`
//! draws a table.

use std::time::Duration;

use solder_base::logging;
use solder_client::rpc::{
    ClusterRolesResponse, ClusterSettingsResponse, HashKVResponse, Member, MemberPosition,
    StatusResponse,
};

use super::{EndpointHealth, Response, is_unreachable, role_of};
use crate::commands::cluster::{access, invite};
use crate::go;

/// The cells of a row, each with its column heading.
pub(crate) type Row = Vec<(&'static str, String)>;

/// The column headings and the rows.
type Table = (Vec<&'static str>, Vec<Vec<String>>);

pub(super) fn rows(printable: &Response<'_>) -> Option<Table> {
    Some(match printable {
        Response::Members(response, roles, positions) => table(&response.members, |item| {
            [member(item, roles), position(item, &response.members, positions)].concat()
        }),
        Response::Status(all) => table(all, status),
        Response::Hashes(all) => table(all, |(endpoint, response): &(String, HashKVResponse)| {
            vec![("Endpoint", endpoint.clone()), ("Hash", response.hash.to_string())]
        }),
        Response::EndpointHealth(all) => table(all, |health: &EndpointHealth| {
            vec![
                ("Endpoint", health.endpoint.clone()),
                ("Health", health.failure.is_none().to_string()),
                ("Took", go::duration(health.took)),
                ("Error", health.error()),
            ]
        }),
        Response::Snapshot(summary) => single_row(vec![
            ("Hash", format!("{:x}", summary.hash)),
            ("Revision", summary.revision.0.to_string()),
            ("Total Keys", summary.total_keys.to_string()),
            ("Total Size", go::size(summary.total_size)),
        ]),
        Response::Leases(response) => {
            table(&response.leases, |lease| vec![("ID", format!("{:016x}", lease.id))])
        }
        Response::Alarms(response) => table(&response.alarms, |alarm| {
            let name = alarm.alarm.name().unwrap_or("unknown");
            vec![("Member ID", format!("{:x}", alarm.member_id)), ("Alarm", name.to_owned())]
        }),
        Response::Users(response) => table(&response.users, |name| vec![("User", name.clone())]),
        Response::Roles(response) => table(&response.roles, |name| vec![("Role", name.clone())]),
        Response::Invites(response) => table(&response.invites, invite::row),
        Response::Accesses(response) => table(&response.accesses, access::row),
        Response::ClusterSettings(cluster) => single_row(
            settings(cluster).into_iter().map(|(name, _, shown)| (name, shown)).collect(),
        ),
        _ => return None,
    })
}

/// Builds a table. It has headings even if `all` is empty.
fn table<T: Default>(all: &[T], row: impl Fn(&T) -> Row) -> Table {
    let (headings, _) = single_row(row(&T::default()));
    (headings, all.iter().flat_map(|item| single_row(row(item)).1).collect())
}

fn single_row(row: Row) -> Table {
    let (headings, cells) = row.into_iter().unzip();
    (headings, vec![cells])
}

/// The name, raw value and display text of each cluster setting. The last three settings are
/// included only if the cluster chooses its voters automatically.
pub(super) fn settings(cluster: &ClusterSettingsResponse) -> Vec<(&'static str, u32, String)> {
    let ms = |name, ms| (name, ms, format!("{ms} ms"));
    let number = |name, number: u32| (name, number, number.to_string());
    let replace_after = go::duration(Duration::from_secs(cluster.replace_after.into()));
    let mut all = vec![
        ms("Heartbeat Interval", cluster.heartbeat_interval),
        ms("Election Timeout", cluster.election_timeout),
        number("Voters", cluster.voters),
        ("Replace After", cluster.replace_after, replace_after),
        number("Max Learners", cluster.max_learners),
    ];
    if cluster.voters == 0 {
        all.truncate(2);
    }
    all
}

fn member(member: &Member, roles: &ClusterRolesResponse) -> Row {
    let state = match () {
        () if member.name.is_empty() => "unstarted",
        () if is_unreachable(roles, member.id) => "unreachable",
        () => "started",
    };
    let mut row = vec![
        ("ID", format!("{:x}", member.id)),
        ("Status", state.into()),
        ("Name", member.name.clone()),
        ("Peer Addrs", member.peer_urls.join(",")),
        ("Client Addrs", member.client_urls.join(",")),
        ("Is Learner", member.is_learner.to_string()),
    ];
    if !roles.roles.is_empty() {
        let role = role_of(&roles.roles, member.id);
        let since = if role.since == 0 { String::new() } else { logging::format_utc(role.since) };
        row.extend([("Since", since), ("Why", role.why)]);
    }
    row
}

/// The cells that show which member sends this member its log entries (the source), and how many
/// entries it is behind. A negative `behind` means unknown, and `age` is the age of the report in
/// seconds. Empty if no positions are known.
fn position(member: &Member, all: &[Member], positions: &[MemberPosition]) -> Row {
    let (source, behind) = match positions.iter().find(|position| position.id == member.id) {
        _ if positions.is_empty() => return Row::new(),
        None => ("-".to_owned(), "-".to_owned()),
        Some(&MemberPosition { source, behind, age, .. }) => {
            let named = all.iter().find(|item| item.id == source && !item.name.is_empty());
            let behind = match (behind, age) {
                (..0, _) => "unknown".to_owned(),
                (_, 0) => format!("{behind} behind"),
                _ => format!("{behind} behind {age} s ago"),
            };
            (
                named.map_or_else(
                    || format!("from {source:x}"),
                    |item| format!("from {}", item.name),
                ),
                behind,
            )
        }
    };
    vec![("Source", source), ("Entries", behind)]
}

fn status((endpoint, status): &(String, StatusResponse)) -> Row {
    let member = status.header.as_ref().map_or(0, |header| header.member_id);
    vec![
        ("Endpoint", endpoint.clone()),
        ("ID", format!("{member:x}")),
        ("Version", status.version.clone()),
        ("DB Size", go::size(status.db_size.unsigned_abs())),
        ("Is Leader", (status.leader == member).to_string()),
        ("Is Learner", status.is_learner.to_string()),
        ("Raft Term", status.raft_term.to_string()),
        ("Raft Index", status.raft_index.to_string()),
        ("Raft Applied Index", status.raft_applied_index.to_string()),
        ("Errors", status.errors.join(", ")),
    ]
}
