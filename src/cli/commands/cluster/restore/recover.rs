//! `solder recover`: continues with this board alone, after the other boards are lost for good.
//!
//! ```text
//!   probe the others --> confirm --> stop --> convert a copy --> swap it in --> start --> wait
//! until it serves ```
//!
//! The original data is never changed. It is the backup, and it is put back if a step fails.
//!
//! A cluster without a quorum cannot remove its lost members. So this command *converts* the data
//! offline into that of a new cluster with one member. That loses writes which only other boards
//! have, and splits the cluster if those boards still run. Hence the probe and the confirmation.

use std::path::Path;

use async_io::block_on;
use clap::Args;
use serde::Serialize;
use solder_base::system::act_as_owner;
use solder_client::client::ClientError;
use solder_client::rpc::conditions::{CLUSTER_REPLACED, DATA_CONFLICT};
use solder_cluster::startup::{Predecessor, Recovery};
use solder_cluster::{board, startup};
use solder_config::Settings;
use solder_daemon::member_options;
use solder_services::{SERVICES_PREFIX, parse_instance_key};

use super::members::{self, MemberResponses};
use super::probe::{ClusterProbe, ProbedBoard, Prober};
use super::service::{poll_serving, require_root, roll_back};
use super::survey::SurveyReport;
use super::{revision, tokens};
use crate::support::data_dir::{self, Owner, Replacement};
use crate::support::prompt;
use crate::support::systemd::poll::{self, PollResult};
use crate::support::systemd::{Restart, Unit};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Report, child};

#[derive(Args)]
pub(crate) struct RecoverArgs {
    /// Confirm that the other boards are powered off. Fails if a reachable board has newer data.
    #[arg(long, short)]
    yes: bool,
    /// The access tokens that stay valid: all, none, or their names [default: ask, or all in a
    /// script].
    #[arg(long, value_name = "NAMES")]
    accesses: Option<String>,
}

#[derive(Serialize)]
struct RecoverReport {
    /// The backup of the data directory from before the recovery.
    old_data: Option<String>,
    #[serde(flatten)]
    survey: SurveyReport,
}

impl Report for RecoverReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line("recovered: this board is now a one-board cluster and accepts writes");
    }
}

pub(crate) fn run(args: &RecoverArgs, printer: Printer) -> CliResult {
    let Some(unit) = Unit::find() else {
        return Err(CliError::other(
            "Solder does not run as a service here. Stop the server, and start it once with \
             --force-new-cluster",
        )
        .with_code(ErrorCode::Unsupported));
    };
    let settings = unit.settings()?;
    let owner = require_root(&unit, &settings.data_dir, "recover")?;
    let client = poll::client(&settings)?;
    let prober = Prober::new(&settings)?;

    let probe = start_and_probe(&unit, &prober)?;
    // The server reports this condition if another member has left for a new cluster. This board
    // should join that cluster instead.
    let conditions = block_on(client.conditions()).unwrap_or_default();
    if let Some(replaced) = conditions.iter().find(|condition| condition.is(CLUSTER_REPLACED)) {
        return Err(CliError::other(replaced).with_code(ErrorCode::Rejected));
    }

    let is_in_conflict = conditions.iter().any(|condition| condition.is(DATA_CONFLICT));
    check_recoverable(&probe, is_in_conflict, args.yes)?;
    print_probe(&probe);
    if !args.yes {
        confirm_boards_are_off()?;
    }
    let choice = tokens::prompt_before_recovery(args.accesses.clone(), &settings.data_dir)?;
    if !args.yes {
        // A board may have come back while the user was thinking.
        check_recoverable(&block_on(prober.probe())?, is_in_conflict, false)?;
    }

    // A lost SSH connection or Ctrl-C must not leave the board without its service.
    let mut signals = child::stop_signals()?;
    let mut backup = None;
    let is_alone = true;
    let recovered = convert(&unit, &settings, owner, choice, &mut backup).and_then(|conversion| {
        let poll = async || poll_serving(&client, is_alone).await;
        poll::until_interrupted(&unit, &unit.restart()?, &mut signals, poll)?;
        Ok(conversion)
    });
    let Conversion { tokens, outdated_users, survey } = match recovered {
        Ok(conversion) => conversion,
        Err(error) => return Err(roll_back(&unit, backup, error, "recovered")),
    };

    let old_data = backup.and_then(Replacement::commit).map(|old| old.display().to_string());
    let report = RecoverReport { old_data, survey };
    printer.print(&report)?;
    if let Some(old) = &report.old_data {
        errln!("A backup of the old data directory is in {old}.");
    }
    report.survey.print();
    if !outdated_users.is_empty() {
        errln!(
            "A board with newer data has deleted or changed these users: {}. Repeat those changes.",
            outdated_users.join(", ")
        );
    }
    print_next_steps(&probe, &tokens, prober.has_ca_key, &settings.data_dir);
    Ok(())
}

/// Starts the service if it is stopped, and probes the cluster as soon as the server responds.
fn start_and_probe(unit: &Unit, prober: &Prober) -> CliResult<ClusterProbe> {
    let start = if unit.is_running {
        Restart::default()
    } else {
        errln!("Starting the solder service to look up the other boards.");
        unit.restart()?
    };

    let check = async || match prober.probe().await {
        Ok(probe) => Ok(PollResult::Done(probe)),
        Err(error) => {
            Err(ClientError::Unreachable(vec![("its peer port".to_owned(), error.to_string())]))
        }
    };
    let report = |reason: &str| errln!("{reason}");
    Ok(block_on(poll::until(unit, &start, Some(poll::START_TIMEOUT), check, report))?)
}

fn confirm_boards_are_off() -> CliResult {
    match prompt::confirm("Are all other boards powered off, or permanently lost?") {
        Some(true) => Ok(()),
        Some(false) => {
            Err(CliError::other("nothing was changed").with_code(ErrorCode::Interrupted))
        }
        None => Err(CliError::other(
            "nothing was changed. Power off the other boards, then confirm that with --yes",
        )
        .with_code(ErrorCode::Usage)),
    }
}

/// Refuses if recovery is not needed, or would discard newer data on a reachable board. Also
/// refuses if another board has been recovered already. Newer data is an obstacle only if
/// `is_unattended` (`--yes`): otherwise the operator sees it in the list of boards and decides.
fn check_recoverable(probe: &ClusterProbe, is_in_conflict: bool, is_unattended: bool) -> CliResult {
    let ClusterProbe { own, is_voter, others } = probe;
    let online = || others.iter().filter_map(|board| Some((board, board.state.as_ref().ok()?)));

    // A recovery gives a board a new cluster ID.
    let recovered = online().find(|(_, state)| state.cluster != own.cluster);
    if let Some((ProbedBoard { name, .. }, _)) = recovered {
        return Err(CliError::other(format!(
            "{name} has been recovered already. Run `solder invite` there, then `sudo solder join \
             --fresh` here"
        ))
        .with_code(ErrorCode::Rejected));
    }

    // Even the only voter cannot serve during a conflict.
    if is_in_conflict && online().next().is_none() {
        return Ok(());
    }

    let voters = usize::from(*is_voter) + others.iter().filter(|board| board.is_voter).count();
    let voters_online =
        usize::from(*is_voter) + online().filter(|(board, _)| board.is_voter).count();
    let has_leader = own.has_leader || online().any(|(_, state)| state.has_leader);
    if has_leader || voters_online > voters / 2 {
        return Err(CliError::other(
            "the cluster still has a quorum of online voters. Run `solder status` to see what to \
             do. If it reports rolled-back storage, stop the other boards and try again",
        )
        .with_code(ErrorCode::Rejected));
    }

    // `memory.last` is the position of a board's last Raft log entry.
    let newer = online().find(|(_, state)| state.memory.last > own.memory.last);
    if is_unattended && let Some((board, _)) = newer {
        return Err(CliError::other(format!(
            "{} is running and has newer data. Run `sudo solder recover` there instead",
            board.name
        ))
        .with_code(ErrorCode::Rejected));
    }
    Ok(())
}

fn print_probe(ClusterProbe { own, others, .. }: &ClusterProbe) {
    errln!(
        "This board has the cluster's log up to entry {}. The other boards:",
        own.memory.last.index
    );
    for ProbedBoard { name, state, .. } in others {
        match state.as_ref().map(|state| state.memory.last) {
            Ok(last) if last > own.memory.last => {
                errln!(
                    "  {name}: running, with NEWER data (entry {}). Recover there to keep it",
                    last.index
                )
            }
            Ok(_) => errln!("  {name}: running, with no newer data. It will have to join again"),
            Err(reason) => errln!("  {name}: unreachable ({reason})"),
        }
    }

    errln!(
        "Writes that only the other boards have received will be lost, even if they were \
         acknowledged."
    );
    errln!(
        "Pending device commands will be dropped. Outputs with safety settings will start at their \
         safe level, and rules will then switch them as usual."
    );
    errln!("If the other boards are still running, the cluster will split in two.");
}

/// The result of converting this board's data.
struct Conversion {
    /// The access tokens that stay valid.
    tokens: Vec<String>,
    /// The users that a board with newer data has deleted or changed.
    outdated_users: Vec<String>,
    survey: SurveyReport,
}

/// Stops the service, and replaces its data directory with a converted copy. `choice` selects
/// the tokens. Sets `backup` to a handle with which the caller can undo the replacement.
fn convert(
    unit: &Unit,
    settings: &Settings,
    owner: Owner,
    choice: Option<String>,
    backup: &mut Option<Replacement>,
) -> CliResult<Conversion> {
    unit.stop()?;

    let dir = &settings.data_dir;
    let stored = act_as_owner(dir).map(|_owner| Predecessor::read(dir));
    let own = stored.map_err(|error| CliError::file(dir, &error))??.ok_or_else(|| {
        CliError::other("this board has no data. Run `sudo solder recover` on another board")
    })?;
    let responses =
        block_on(members::ask(&members::clients(settings, None), &own.cluster, Some(&own)));
    let newest = newest_copy(&own, &responses);

    let mut unrevoked = own.inherited.clone();
    unrevoked.retain_shared(&newest.inherited, &[]);
    let tokens = tokens::select(choice, &unrevoked.token_names())?;

    let incarnation = data_dir::inspect(dir, board::incarnation);
    let recovery = Recovery {
        kept_tokens: &tokens,
        revision: revision::for_recovery(own.revision.max(newest.revision)),
        services_prefix: SERVICES_PREFIX,
        is_lost_service: &|key| is_service_of_other_board(key, &own, incarnation),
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

/// `incarnation` identifies this board. Machines that are not boards can have services too.
fn is_service_of_other_board(key: &[u8], own: &Predecessor, incarnation: Option<u64>) -> bool {
    let Some((_, name)) = parse_instance_key(key) else { return false };
    own.cluster.boards.iter().any(|row| row.name == name && Some(row.incarnation) != incarnation)
}

/// `tokens` are the access tokens that stay valid. `has_ca_key` tells whether this board had the
/// key of the cluster's CA. It is `None` for a cluster that was set up with `--initial-cluster` and
/// has no CA of its own.
fn print_next_steps(probe: &ClusterProbe, tokens: &[String], has_ca_key: Option<bool>, dir: &Path) {
    if !tokens.is_empty() {
        errln!("These access tokens are still valid: {}.", tokens.join(", "));
    }

    if !tokens.is_empty() && has_ca_key == Some(false) {
        errln!("This board did not have the CA key, so it created a new CA:");
        errln!(
            "  Laptops with `solder login` keep working. If a laptop reports a certificate error, \
             give it a new token with `solder access new NAME`."
        );
        errln!(
            "  Phones and browsers must accept the new certificate. They need a new token if they \
             have never opened this board's web UI."
        );
        let ca = board::tls_dir(dir).join("ca.crt");
        errln!("  curl and other programs need the new CA certificate, {}.", ca.display());
    }

    let names: Vec<&str> = probe.others.iter().map(|board| &*board.name).collect();
    let how = match has_ca_key {
        Some(_) => "run `solder invite` here, then `sudo solder join --fresh` on that board",
        None => "run `solder member add` here, then start that board with an empty data directory",
    };
    errln!("To add a board again ({}), {how}.", names.join(", "));
}
