//! `solder recover`: continues with this board alone. See [`solder_backup::recover`].

use std::path::Path;

use async_io::block_on;
use clap::Args;
use serde::Serialize;
use solder_backup::recover::{Conversion, check_recoverable, convert};
use solder_backup::service::{poll_serving, require_root, roll_back};
use solder_backup::survey::SurveyReport;
use solder_backup::survey::probe::{ClusterProbe, ProbedBoard, Prober};
use solder_client::client::ClientError;
use solder_client::rpc::conditions::{CLUSTER_REPLACED, DATA_CONFLICT};
use solder_cluster::board;
use solder_cluster::remedy::{self, Card, Responders, THIS_BOARD};

use super::{board_report, tokens};
use crate::support::prompt;
use crate::support::systemd::poll::{self, PollResult};
use crate::support::systemd::{Restart, Unit};
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Printer, Program, Report, child, sections,
};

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
    let settings = unit.settings(sections())?;
    let owner = require_root(&unit, &settings.data_dir, "recover")?;
    let client = poll::client(&settings)?;
    let prober = Prober::new(&settings)?;

    let probe = start_and_probe(&unit, &prober)?;
    // The server reports this condition if another member has left for a new cluster. This board
    // should join that cluster instead.
    let conditions = block_on(client.conditions()).unwrap_or_default();
    if let Some(replaced) = conditions.iter().find(|condition| condition.is(CLUSTER_REPLACED)) {
        return Err(CliError::other(format!(
            "{replaced}\nTo keep this board's data instead, stop Solder on that board, restart \
             Solder here, and try again"
        ))
        .with_code(ErrorCode::Rejected));
    }

    let is_in_conflict = conditions.iter().any(|condition| condition.is(DATA_CONFLICT));
    check_recoverable(&probe, is_in_conflict, args.yes)?;
    print_probe(&probe);
    if !args.yes {
        prompt::require_consent(
            "Are all other boards stopped, powered off, or permanently lost?",
            "Power off the other boards, then confirm that with --yes",
        )?;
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
    let parts = Program::running().backup_parts;
    let prompt = tokens::prompt_until_valid;
    let recovered = convert(&unit, &settings, parts, owner, choice, prompt, &mut backup).and_then(
        |conversion| {
            let poll = async || poll_serving(&client, is_alone).await;
            poll::until_interrupted(&unit, &unit.restart()?, &mut signals, poll)?;
            Ok(conversion)
        },
    );
    let Conversion { tokens, outdated_users, survey } = match recovered {
        Ok(conversion) => conversion,
        Err(error) => return Err(roll_back(&unit, backup, None, error, "recovered")),
    };

    let old_data =
        backup.and_then(|old| old.commit(sections())).map(|old| old.display().to_string());
    let report = RecoverReport { old_data, survey };
    printer.print(&report)?;
    if let Some(old) = &report.old_data {
        errln!("A backup of the old data directory is in {old}.");
    }
    board_report::warn_of_revocations(&report.survey);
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
        "Pending device commands will be dropped. Outputs that are off will stay off, and others \
         with safety settings will start at their safe level."
    );
    errln!("If the other boards are still running, the cluster will split in two.");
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
    let how = remedy::choose(Card::Unknown, None, Responders::Successor(THIS_BOARD))
        .with_invitations(probe.has_invitations);
    errln!("To add a board again ({}), {how}.", names.join(", "));
}
