//! Finds out what still runs of a backup's cluster, before a command changes anything.
//!
//! A new SD card has no keys unless the backup has the CA key. So this module also uses greetings,
//! which need none. They are not authenticated, so they decide only whether a command stops.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

use solder_base::signal::join_all;
use solder_base::types::{CallTimeouts, EntryId, NodeId};
use solder_cli_base::{CliError, CliResult, ErrorCode, Progress};
use solder_config::Settings;
use solder_datadir::board;
use solder_datadir::offline::Predecessor;
use solder_engine::remedy::{self, Card, GivenBackup, Remedy, Responders};
use solder_peer::{CaBackup, Greeting, MemberListClient, PeerRejection, PeerUrl, Tls};

use super::ask_related_members;
use super::probe::parse_urls;
use crate::board_part::BoardPart;
use crate::data_dir;
use crate::file::Backup;

pub struct RunningCluster<'a> {
    backup: &'a Backup,
    card: Card,
    /// A board that responds has entries of this board's cluster that this board lacks.
    is_behind: bool,
    /// The other boards that respond, by incarnation.
    boards: BTreeMap<u64, RunningBoard>,
}

struct RunningBoard {
    /// The board's address if its name is unknown.
    name: String,
    greeting: Greeting,
}

impl<'a> RunningCluster<'a> {
    pub fn find(settings: &Settings, backup: &'a Backup, ca: Option<&CaBackup>) -> CliResult<Self> {
        let _progress = Progress::start("looking for the backup's cluster");
        let dir = &settings.data_dir;
        let own_id = data_dir::inspect(dir, |dir| board::member_id(dir).ok()).unwrap_or_default();
        let own = data_dir::inspect(dir, board::incarnation);

        // This board may have joined after the backup.
        let mut found = greet_members(backup, own_id, query_timeout(settings))?;
        let mut is_listed = found.iter().any(|board| Some(board.greeting.your_incarnation) == own);
        for data in ask_related_members(settings, backup, None, ca).received {
            is_listed |= data.store.cluster.boards.iter().any(|row| Some(row.incarnation) == own);
            found.push(RunningBoard { name: data.name(), greeting: data.response.greeting });
        }
        let is_member = is_listed || backup.lists_board(dir) || is_successor(dir, backup);

        let own_greeting = found.iter().find(|board| Some(board.greeting.incarnation) == own);
        let own_last = own_greeting.map(|board| board.greeting.memory.last);
        found.retain(|board| Some(board.greeting.incarnation) != own);
        Ok(RunningCluster {
            backup,
            card: if is_member { Card::Member } else { Card::New },
            is_behind: is_behind(dir, own_last, &found),
            boards: found.into_iter().map(|board| (board.greeting.incarnation, board)).collect(),
        })
    }

    /// Fails if the backup's board responds from another SD card.
    pub fn check_name_is_free(&self, part: &BoardPart) -> CliResult {
        let name = &part.record.name;
        if self.boards.values().all(|board| board.name != *name) {
            return Ok(());
        }

        Err(CliError::other(format!(
            "the backup is from {name}, which is still running. Nothing was changed\n\
             Use the backup of the board that `solder status` shows as offline, or switch {name} \
             off to replace it"
        ))
        .with_code(ErrorCode::AlreadyExists))
    }

    /// What an operator who has asked to restore `file` should do.
    pub fn remedy<'b>(&'b self, file: &'b Path) -> Remedy<'b> {
        let backup = self.backup;
        let given = if backup.is_full() { GivenBackup::Full(file) } else { GivenBackup::Snapshot };
        let has_invitations = backup.cluster.has_ca() || backup.cluster.boards.len() <= 1;

        // Such a restore is meant to replace lost writes, and not to go back to older data.
        let responders = self.responders();
        let has_lost_writes = self.is_behind && matches!(responders, Responders::Survivor(_));
        let card = if has_lost_writes { Card::Unusable } else { self.card };
        remedy::choose(card, Some(given), responders).with_invitations(has_invitations)
    }

    fn responders(&self) -> Responders<'_> {
        let rank = |board: &&RunningBoard| (board.greeting.has_leader, board.greeting.memory.last);
        let Some(best) = self.boards.values().max_by_key(rank) else { return Responders::None };

        // A quorum has no leader during an election.
        let voters = &self.backup.contents.head.membership.voters;
        let online = self.boards.values().filter(|board| voters.contains(&board.greeting.from));
        if best.greeting.has_leader || online.count() > voters.len() / 2 {
            Responders::Quorum(&best.name)
        } else {
            Responders::Survivor(&best.name)
        }
    }
}

fn query_timeout(settings: &Settings) -> Duration {
    CallTimeouts::new(settings.peers.election_timeout).query
}

/// `own_last` is the end of this board's log, if its server responds.
fn is_behind(dir: &Path, own_last: Option<EntryId>, others: &[RunningBoard]) -> bool {
    let cluster = data_dir::inspect(dir, |dir| board::cluster(dir).ok());
    let members = others.iter().filter(|board| Some(board.greeting.cluster) == cluster);
    let Some(newest) = members.map(|board| board.greeting.memory.last).max() else { return false };

    let read_last = || data_dir::inspect(dir, |dir| Some(Predecessor::read(dir).ok()??.applied));
    own_last.or_else(read_last).is_none_or(|own| own < newest)
}

/// Returns whether the boards at `hosts` are in the backup's cluster, or in a cluster that was
/// restored or recovered from it. `None`: no board responds.
pub fn is_backups_cluster(
    settings: &Settings,
    backup: &Backup,
    hosts: &[PeerUrl],
) -> CliResult<Option<bool>> {
    let timeout = query_timeout(settings);
    let client = &MemberListClient::new(Some(Tls::SelfSigned), SystemTime::now)?;
    let identity = &backup.cluster.identity();

    let ask = |host| async move {
        for &incarnation in identity {
            let member = backup.cluster.members().find(|(_, row)| row.incarnation == incarnation);
            let id = member.map_or(NodeId(0), |(id, _)| id);
            let greeting = client.greet_unverified(host, id, incarnation, timeout).await?;

            let is_related = identity.contains(&greeting.incarnation)
                || greeting.your_incarnation == incarnation
                || greeting.refusal == Some(PeerRejection::Restored);
            if is_related {
                return Some(true);
            }
        }
        Some(false)
    };
    Ok(async_io::block_on(join_all(hosts.iter().map(ask))).into_iter().flatten().max())
}

/// Whether the data in `dir` comes from a restore or a recovery of the backup's cluster.
fn is_successor(dir: &Path, backup: &Backup) -> bool {
    let has_former_peer = |id| data_dir::inspect(dir, |dir| Some(board::has_former_peer(dir, id)));
    backup.cluster.identity().into_iter().filter_map(has_former_peer).any(|found| found)
}

/// Tries each member's URLs and its name, because DHCP may have changed its address.
fn greet_members(
    backup: &Backup,
    own_id: NodeId,
    timeout: Duration,
) -> CliResult<Vec<RunningBoard>> {
    let client = &MemberListClient::new(Some(Tls::SelfSigned), SystemTime::now)?;
    let mut requests = Vec::new();
    for row in &backup.cluster.boards {
        let mut urls = parse_urls(&row.peer_urls);
        if let Some(port) = urls.iter().find(|url| !url.is_loopback()).map(|url| url.port) {
            urls.extend(board::urls_for_name(&row.name, port));
        }
        for url in urls {
            requests.push(async move {
                let greeting =
                    client.greet_unverified(&url, own_id, row.incarnation, timeout).await?;
                identify(backup, greeting, url.host)
            });
        }
    }
    Ok(async_io::block_on(join_all(requests)).into_iter().flatten().collect())
}

/// An unrelated board may have a member's address by now, but not its incarnation.
fn identify(backup: &Backup, greeting: Greeting, host: String) -> Option<RunningBoard> {
    let row = backup.cluster.boards.iter().find(|row| row.incarnation == greeting.incarnation);
    let name = match row {
        Some(row) => row.name.clone(),
        None if greeting.refusal == Some(PeerRejection::Restored) => host,
        None => return None,
    };
    Some(RunningBoard { name, greeting })
}
