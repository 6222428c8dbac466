//! Converts tabular responses to rows. The `simple` format joins the cells with commas, and `table` draws a table.

use std::time::Duration;

use solder_base::logging;
use solder_client::rpc::{
    ClusterRolesResponse, ClusterSettingsResponse, HashKVResponse, Member, MemberPosition, StatusResponse,
};

use super::{Answer, Health, is_unreached, role_of};
use crate::{
    commands::cluster::{access, invite},
    go,
};

/// The cells of a row, each with its column heading.
pub(crate) type Row = Vec<(&'static str, String)>;

/// The column headings and the rows.
type Table = (Vec<&'static str>, Vec<Vec<String>>);

pub(super) fn rows(answer: &Answer<'_>) -> Option<Table> {
    Some(match answer {
        Answer::Members(response, known, positions) => table(&response.members, |one| {
            [member(one, known), position(one, &response.members, positions)].concat()
        }),
        Answer::Status(all) => table(all, status),
        Answer::Hashes(all) => table(all, |(endpoint, response): &(String, HashKVResponse)| {
            vec![("Endpoint", endpoint.clone()), ("Hash", response.hash.to_string())]
        }),
        Answer::Health(all) => table(all, |health: &Health| {
            vec![
                ("Endpoint", health.endpoint.clone()),
                ("Health", health.trouble.is_none().to_string()),
                ("Took", go::duration(health.took)),
                ("Error", health.error()),
            ]
        }),
        Answer::Snapshot(found) => table_of_one(vec![
            ("Hash", format!("{:x}", found.hash)),
            ("Revision", found.revision.0.to_string()),
            ("Total Keys", found.total_keys.to_string()),
            ("Total Size", go::size(found.total_size)),
        ]),
        Answer::Invites(response) => table(&response.invites, invite::row),
        Answer::Accesses(response) => table(&response.accesses, access::row),
        Answer::ClusterSettings(given) => {
            table_of_one(settings(given).into_iter().map(|(name, _, shown)| (name, shown)).collect())
        }
        _ => return None,
    })
}

/// Builds a table. It has headings even if `all` is empty.
fn table<T: Default>(all: &[T], row: impl Fn(&T) -> Row) -> Table {
    let (heads, _) = table_of_one(row(&T::default()));
    (heads, all.iter().flat_map(|one| table_of_one(row(one)).1).collect())
}

fn table_of_one(row: Row) -> Table {
    let (heads, cells) = row.into_iter().unzip();
    (heads, vec![cells])
}

/// The name, raw value and display text of each cluster setting. The last three settings are included only if the
/// cluster chooses its voters automatically.
pub(super) fn settings(given: &ClusterSettingsResponse) -> Vec<(&'static str, u32, String)> {
    let ms = |name, ms| (name, ms, format!("{ms} ms"));
    let number = |name, number: u32| (name, number, number.to_string());
    let replace_after = go::duration(Duration::from_secs(given.replace_after.into()));
    let mut all = vec![
        ms("Heartbeat Interval", given.heartbeat_interval),
        ms("Election Timeout", given.election_timeout),
        number("Voters", given.voters),
        ("Replace After", given.replace_after, replace_after),
        number("Max Learners", given.max_learners),
    ];
    if given.voters == 0 {
        all.truncate(2);
    }
    all
}

fn member(member: &Member, known: &ClusterRolesResponse) -> Row {
    let started = match () {
        () if member.name.is_empty() => "unstarted",
        () if is_unreached(known, member.id) => "unreachable",
        () => "started",
    };
    let mut row = vec![
        ("ID", format!("{:x}", member.id)),
        ("Status", started.into()),
        ("Name", member.name.clone()),
        ("Peer Addrs", member.peer_urls.join(",")),
        ("Client Addrs", member.client_urls.join(",")),
        ("Is Learner", member.is_learner.to_string()),
    ];
    if !known.roles.is_empty() {
        let role = role_of(&known.roles, member.id);
        let since = if role.since == 0 { String::new() } else { logging::utc(role.since) };
        row.extend([("Since", since), ("Why", role.why)]);
    }
    row
}

fn position(member: &Member, all: &[Member], positions: &[MemberPosition]) -> Row {
    let (source, behind) = match positions.iter().find(|position| position.id == member.id) {
        _ if positions.is_empty() => return Row::new(),
        None => ("-".to_owned(), "-".to_owned()),
        Some(&MemberPosition { source, behind, age, .. }) => {
            let named = all.iter().find(|one| one.id == source && !one.name.is_empty());
            let behind = match (behind, age) {
                (..0, _) => "not known".to_owned(),
                (_, 0) => format!("{behind} behind"),
                _ => format!("{behind} behind {age} s ago"),
            };
            (named.map_or_else(|| format!("from {source:x}"), |one| format!("from {}", one.name)), behind)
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
