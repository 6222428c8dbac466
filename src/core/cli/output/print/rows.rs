//! Converts tabular responses to rows. The `simple` format joins the cells with commas, and `table`
//! draws a table.

use std::time::Duration;

use solder_auth::Scope;
use solder_base::input::{Rounding, SizeStyle, format_duration, format_size};
use solder_base::logging;
use solder_client::rpc::{
    AccessStatus, ClusterSettingsResponse, HashKVResponse, InviteStatus, Member, StatusResponse,
};

use super::{EndpointHealth, MemberListing, Response};
use crate::go;

/// The cells of a row, each with its column heading.
type Row = Vec<(&'static str, String)>;

pub(super) struct Table {
    pub(super) headings: Vec<&'static str>,
    pub(super) rows: Vec<Vec<String>>,
}

/// Returns `None` if the response is not tabular.
pub(super) fn rows(printable: &Response<'_>) -> Option<Table> {
    Some(match printable {
        Response::Members(listing) => table(&listing.list.members, |listed| {
            [member(listed, listing), position(listed, listing)].concat()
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
            ("Total Size", format_size(summary.total_size, SizeStyle::Etcdctl)),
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
        Response::Invites(response) => table(&response.invites, invitation),
        Response::AccessTokens(response) => table(&response.accesses, access_token),
        Response::ClusterSettings(cluster) => {
            let cells = settings(cluster).into_iter().map(|setting| (setting.name, setting.text));
            single_row(cells.collect())
        }
        _ => return None,
    })
}

/// Builds a table. The headings come from a default item, so they exist even if `all` is empty.
fn table<T: Default>(all: &[T], row: impl Fn(&T) -> Row) -> Table {
    let headings = row(&T::default()).into_iter().map(|(heading, _)| heading).collect();
    let cells = |item| row(item).into_iter().map(|(_, cell)| cell).collect();
    Table { headings, rows: all.iter().map(cells).collect() }
}

fn single_row(row: Row) -> Table {
    let (headings, cells) = row.into_iter().unzip();
    Table { headings, rows: vec![cells] }
}

pub(super) struct ClusterSetting {
    pub(super) name: &'static str,
    pub(super) value: u32,
    /// The value with its unit.
    pub(super) text: String,
}

/// Lists the settings that apply to the cluster.
pub(super) fn settings(cluster: &ClusterSettingsResponse) -> Vec<ClusterSetting> {
    let ms = |name, value| ClusterSetting { name, value, text: format!("{value} ms") };
    let number = |name, value: u32| ClusterSetting { name, value, text: value.to_string() };
    let replace_after = go::duration(Duration::from_secs(cluster.replace_after.into()));

    let mut all = vec![
        ms("Heartbeat Interval", cluster.heartbeat_interval),
        ms("Election Timeout", cluster.election_timeout),
    ];

    // 0 means that operators choose the voters.
    let chooses_voters = cluster.voters > 0;
    if chooses_voters {
        all.extend([
            number("Voters", cluster.voters),
            ClusterSetting {
                name: "Replace After",
                value: cluster.replace_after,
                text: replace_after,
            },
            number("Max Learners", cluster.max_learners),
        ]);
    }
    all
}

fn member(member: &Member, listing: &MemberListing) -> Row {
    let state = if member.name.is_empty() {
        "unstarted"
    } else if listing.is_unreachable(member.id) {
        "unreachable"
    } else {
        "started"
    };
    let mut row = vec![
        ("ID", format!("{:x}", member.id)),
        ("Status", state.into()),
        ("Name", member.name.clone()),
        ("Peer Addrs", member.peer_urls.join(",")),
        ("Client Addrs", member.client_urls.join(",")),
        ("Is Learner", member.is_learner.to_string()),
    ];

    if listing.has_roles() {
        let role = listing.role(member.id);
        let since = if role.since == 0 { String::new() } else { logging::format_utc(role.since) };
        row.extend([("Since", since), ("Why", role.why)]);
    }
    row
}

/// The cells that show which member sends this member its log entries (the source), and how many
/// entries it is behind. A negative `behind` means unknown, and `age` is the age of the report in
/// seconds. Empty if no positions are known.
fn position(member: &Member, listing: &MemberListing) -> Row {
    if listing.positions.is_empty() {
        return Row::new();
    }
    let Some(position) = listing.position(member.id) else {
        return vec![("Source", "-".to_owned()), ("Entries", "-".to_owned())];
    };

    let source = match listing.list.members.iter().find(|other| other.id == position.source) {
        Some(source) if !source.name.is_empty() => format!("from {}", source.name),
        _ => format!("from {:x}", position.source),
    };
    let behind = match (position.behind, position.age) {
        (..0, _) => "unknown".to_owned(),
        (behind, 0) => format!("{behind} behind"),
        (behind, age) => format!("{behind} behind {age} s ago"),
    };
    vec![("Source", source), ("Entries", behind)]
}

fn status((endpoint, status): &(String, StatusResponse)) -> Row {
    let member = status.header.as_ref().map_or(0, |header| header.member_id);
    vec![
        ("Endpoint", endpoint.clone()),
        ("ID", format!("{member:x}")),
        ("Version", status.version.clone()),
        ("DB Size", format_size(status.db_size.unsigned_abs(), SizeStyle::Etcdctl)),
        ("Is Leader", (status.leader == member).to_string()),
        ("Is Learner", status.is_learner.to_string()),
        ("Raft Term", status.raft_term.to_string()),
        ("Raft Index", status.raft_index.to_string()),
        ("Raft Applied Index", status.raft_applied_index.to_string()),
        ("Errors", status.errors.join(", ")),
    ]
}

fn invitation(invite: &InviteStatus) -> Row {
    let role = if invite.replica { "replica" } else { "auto" };
    let uses = match invite.uses {
        0 => invite.used.to_string(),
        max => format!("{} of {max}", invite.used),
    };

    vec![
        ("ID", invite.id.clone()),
        ("Role", role.into()),
        ("Boards Joined", uses),
        ("Valid For", time_left(invite.ttl, "forever")),
    ]
}

/// If the rights differ between keys, the column Keys names them: `read and write: a/ b/; read: c/`.
fn access_token(token: &AccessStatus) -> Row {
    let mut scope = Scope {
        write_prefixes: token.write_prefixes.clone(),
        read_prefixes: token.read_prefixes.clone(),
        switch_devices: token.switch_devices,
    };
    let devices = scope.take_device_prefixes();

    let mut parts = Vec::new();
    for (right, prefixes) in [
        ("read and write", &scope.write_prefixes),
        ("read", &scope.read_prefixes),
        ("switch devices", &devices),
    ] {
        match &prefixes[..] {
            [] => {}
            [only] if only.is_empty() => parts.push((right, "all keys".to_owned())),
            _ => parts.push((right, prefixes.join(" "))),
        }
    }
    if token.switch_devices && devices.is_empty() {
        parts.push(("switch devices", "devices/".to_owned()));
    }

    let (rights, keys) = match &parts[..] {
        [] => ("unknown", String::new()),
        [only] => only.clone(),
        _ => {
            let labeled = parts.iter().map(|(right, keys)| format!("{right}: {keys}"));
            ("mixed", labeled.collect::<Vec<_>>().join("; "))
        }
    };
    vec![
        ("Name", token.name.clone()),
        ("Rights", rights.to_owned()),
        ("Keys", keys),
        ("Valid For", time_left(token.ttl, "until revoked")),
    ]
}

/// Formats a remaining TTL. A negative TTL means `unlimited`.
pub(crate) fn time_left(ttl_s: i64, unlimited: &str) -> String {
    match u64::try_from(ttl_s) {
        Ok(ttl_s) => format_duration(ttl_s, Rounding::Nearest),
        Err(_) => unlimited.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_is_rounded() {
        let texts = [7, 119, 150, 86_399, 604_790, -1].map(|ttl_s| time_left(ttl_s, "forever"));
        assert_eq!(texts, ["7 s", "119 s", "3 min", "24 h", "7 days", "forever"]);
    }
}
