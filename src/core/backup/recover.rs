//! `solder recover`: continues with this board alone, after the other boards are lost for good.
//!
//! ```text
//!   probe the others --> confirm --> stop --> convert a copy --> swap it in --> start --> wait
//! ```
//!
//! The original data is never changed. It is the backup, and it is put back if a step fails.
//!
//! A cluster without a quorum cannot remove its lost members. So this command *converts* the data
//! offline into that of a new cluster with one member. That loses writes which only other boards
//! have, and splits the cluster if those boards still run. Hence the probe and the confirmation.
//!
//! The board may be a learner. A learner has no CA key, so it creates a new CA, which each client
//! must then trust. Invitations never survive a recovery.

use solder_base::system::{Owner, act_as_owner};
use solder_cluster::board;
use solder_cluster::remedy::{self, Card, Responders, THIS_BOARD};
use solder_cluster::startup::{self, Predecessor, Recovery};
use solder_config::{Settings, member_options};
use solder_process::systemd::Unit;
use solder_process::{CliError, CliResult, ErrorCode};

use crate::data_dir::{self, Replacement};
use crate::survey::SurveyReport;
use crate::survey::members::{self, MemberResponses};
use crate::survey::probe::ClusterProbe;
use crate::tokens::{self, TokenPrompt};
use crate::{Parts, part, revision};

/// Refuses unless a recovery on this board is the remedy. Newer data on another board is an obstacle
/// only if `is_unattended` (`--yes`): otherwise the operator sees it in the list of boards.
pub fn check_recoverable(
    probe: &ClusterProbe,
    is_in_conflict: bool,
    is_unattended: bool,
) -> CliResult {
    let responders = responders(probe, is_in_conflict);
    let remedy =
        remedy::choose(Card::Member, None, responders).with_invitations(probe.has_invitations);
    let message = match responders {
        Responders::Successor(name) => {
            format!("{name} has been recovered already. To join it, {remedy} here")
        }
        Responders::Quorum(_) if probe.others.is_empty() => format!(
            "this board is alone in its cluster, and so still has a quorum. If its SD card is \
             new, {}, which first looks for the old cluster",
            remedy::choose(Card::New, None, Responders::None)
        ),
        Responders::Quorum(_) => format!(
            "the cluster still has a quorum of online voters, so {remedy}. If it reports \
             rolled-back storage, stop the other boards and try again"
        ),
        Responders::Survivor(name) if is_unattended => {
            format!("{name} is running and has newer data. To keep that data, {remedy}")
        }
        Responders::Survivor(_) | Responders::None => return Ok(()),
    };
    Err(CliError::other(message).with_code(ErrorCode::Rejected))
}

fn responders(probe: &ClusterProbe, is_in_conflict: bool) -> Responders<'_> {
    let ClusterProbe { own, is_voter, others, .. } = probe;
    let online = || others.iter().filter_map(|board| Some((board, board.state.as_ref().ok()?)));

    // A recovery gives a board a new cluster ID.
    if let Some((board, _)) = online().find(|(_, state)| state.cluster != own.cluster) {
        return Responders::Successor(&board.name);
    }
    // Even the only voter cannot serve during a conflict.
    if is_in_conflict && online().next().is_none() {
        return Responders::None;
    }

    let voters = usize::from(*is_voter) + others.iter().filter(|board| board.is_voter).count();
    let voters_online =
        usize::from(*is_voter) + online().filter(|(board, _)| board.is_voter).count();
    let has_leader = own.has_leader || online().any(|(_, state)| state.has_leader);
    if has_leader || voters_online > voters / 2 {
        return Responders::Quorum(THIS_BOARD);
    }

    // `memory.last` is the position of a board's last Raft log entry.
    match online().max_by_key(|(_, state)| state.memory.last) {
        Some((board, state)) if state.memory.last > own.memory.last => {
            Responders::Survivor(&board.name)
        }
        _ => Responders::None,
    }
}

/// The result of converting this board's data.
pub struct Conversion {
    /// The access tokens that stay valid.
    pub tokens: Vec<String>,
    /// The users that a board with newer data has deleted or changed.
    pub outdated_users: Vec<String>,
    pub survey: SurveyReport,
}

/// Stops the service, and replaces its data directory with a converted copy. `choice` selects
/// the tokens. Sets `backup` to a handle with which the caller can undo the replacement.
pub fn convert(
    unit: &Unit,
    settings: &Settings,
    parts: Parts,
    owner: Owner,
    choice: Option<String>,
    prompt: TokenPrompt,
    backup: &mut Option<Replacement>,
) -> CliResult<Conversion> {
    unit.stop()?;

    let dir = &settings.data_dir;
    let stored = act_as_owner(dir).map(|_owner| Predecessor::read(dir));
    let own = stored.map_err(|error| CliError::file(dir, &error))??.ok_or_else(|| {
        CliError::other("this board has no data. Run `sudo solder recover` on another board")
    })?;
    let responses = members::ask(settings, None, &own.cluster, Some(&own));
    let newest = newest_copy(&own, &responses);

    let mut unrevoked = own.inherited.clone();
    unrevoked.retain_shared(&newest.inherited, &[]);
    let offered = unrevoked.token_names();
    let choice = choice.or_else(|| prompt(&offered));
    let tokens = tokens::parse_choice(choice.as_deref().unwrap_or("all"), &offered)?;

    let incarnation = data_dir::inspect(dir, board::incarnation);
    let recovery = Recovery {
        kept_tokens: &tokens,
        revision: revision::for_recovery(own.revision.max(newest.revision)),
        services_prefix: part::instance_prefix(parts),
        is_lost_service: &|key| is_instance_of_other_board(parts, key, &own, incarnation),
    };
    *backup = Some(data_dir::replace(dir, owner, |new| {
        data_dir::copy_data(dir, new)
            .map_err(|error| CliError::other(format!("cannot copy {}: {error}", dir.display())))?;
        let options = board::Options { data_dir: new.to_owned(), ..member_options(settings) };
        startup::recover(&options, &recovery).map_err(CliError::other)
    })?);

    // A quorum is lost, and it may have acknowledged more revocations.
    let is_complete = false;
    let survey = SurveyReport::new(&responses, incarnation, is_complete);
    Ok(Conversion { tokens, outdated_users: outdated_users(&own, newest), survey })
}

fn newest_copy<'a>(own: &'a Predecessor, responses: &'a MemberResponses) -> &'a Predecessor {
    let copies = responses.received.iter().map(|data| &data.store);
    copies.fold(own, |newest, copy| if copy.supersedes(newest) { copy } else { newest })
}

fn outdated_users(own: &Predecessor, newest: &Predecessor) -> Vec<String> {
    let mut users = own.cluster.auth.users.clone();
    users.retain(|name, user| newest.cluster.auth.users.get(name) != Some(user));
    users.into_keys().collect()
}

/// `incarnation` identifies this board. Machines that are not boards can have instances too.
fn is_instance_of_other_board(
    parts: Parts,
    key: &[u8],
    own: &Predecessor,
    incarnation: Option<u64>,
) -> bool {
    let Some(name) = parts.iter().find_map(|part| part.board_of_instance(key)) else {
        return false;
    };
    own.cluster.boards.iter().any(|row| row.name == name && Some(row.incarnation) != incarnation)
}
