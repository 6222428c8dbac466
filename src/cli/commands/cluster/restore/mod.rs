//! `solder restore`: restores this board from a snapshot, the *backup*. Solder must be installed as
//! a service.
//!
//! 1. Verify the backup, while the service still runs.
//! 2. Stop the service, and read the board's current data. It may know of credentials that were
//!    revoked after the backup. `access` decides which users and access tokens to keep.
//! 3. Build a new data directory, and swap it in. The old directory is kept.
//! 4. Start the service, and wait until it serves. If any step fails, put the old directory back.
//!
//! The board starts a new cluster, which the other boards then join. With a static member list
//! (`--initial-cluster`), each board is restored separately instead.
//!
//! Clients trust the cluster's certificate authority (CA), which a snapshot does not contain. To
//! keep them working, the restore takes the CA from `FILE.authority` or from the current data.
//!
//! A full backup contains the CA and a `board_part`, whose files are installed in step 2.

mod access;
pub(super) mod backup;
mod members;
pub(super) mod next_steps;
pub(super) mod original_board;
mod preview;
mod probe;
pub(crate) mod recover;
mod revision;
pub(super) mod service;
mod survey;
mod tokens;

use std::path::{Path, PathBuf};

use async_signal::Signals;
use clap::Args;
use serde::Serialize;
use solder_base::system::act_as_owner;
use solder_base::types::{AuthState, Revision};
use solder_cluster::board;
use solder_cluster::member::CaBackup;
use solder_cluster::startup::{Predecessor, RestoreConfig};
use solder_config::Settings;
use solder_daemon::member_options;
use solder_raft_store::snapshot;
use solder_services::saved_instance_ids;

use self::access::{ChosenTokens, CurrentData, choose_auth, choose_tokens};
use self::backup::Backup;
use self::next_steps::RestoreOutcome;
use self::service::{Readiness, poll_serving, require_root, roll_back_board};
use self::survey::{Survey, SurveyReport};
use super::board_part::{BoardPart, Installation, LocalBoard, PartPlan, PartReport};
use super::snapshot::ca_copy;
use crate::support::data_dir::{self, Replacement};
use crate::support::prompt;
use crate::support::systemd::{Unit, poll};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Printer, Report, child};

#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// A file from 'solder backup' or 'etcdctl snapshot save'. If FILE.authority exists,
    /// the cluster's CA is restored too.
    file: PathBuf,
    /// Verify the file and show what would change. The service keeps running.
    #[arg(long)]
    dry_run: bool,
    /// Restore only the store, the access tokens and the CA from a full backup. This board keeps
    /// its name, files, services and units.
    #[arg(long)]
    data_only: bool,
    /// Install the files of a full backup without asking. Without a terminal, Solder never asks.
    #[arg(long, short = 'y')]
    yes: bool,
    /// The access tokens that stay valid: all, none, or their names. Without this flag, Solder
    /// prompts for them. In a script, a full backup keeps all that are not known to be revoked.
    #[arg(long, value_name = "NAMES")]
    accesses: Option<String>,
    /// Use the backup's users and passwords, even if that brings back deleted users or turns
    /// authentication off.
    #[arg(long)]
    auth_from_backup: bool,
    /// Keep the backup's history, so that earlier values stay readable. The revision still rises.
    /// Restart all watchers, because they are not told that changes were undone.
    #[arg(long)]
    keep_history: bool,
    /// Raise the backup's revision by at least N. With a static member list, pass the same number
    /// on every board.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..=revision::BUMP_MAX))]
    bump_revision: Option<i64>,
    /// Accept a snapshot whose checksum is missing or wrong.
    #[arg(long)]
    skip_hash_check: bool,
}

pub(crate) fn run(args: &RestoreArgs, printer: Printer) -> CliResult {
    let file = &args.file;
    super::snapshot::reject_stdin(file)?;

    let Some(unit) = Unit::find() else {
        return Err(CliError::other(format!(
            "Solder does not run as a service here. To create a data directory from the snapshot, \
             run\n  solder snapshot restore '{}' --data-dir DIR",
            file.display()
        ))
        .with_code(ErrorCode::Unsupported));
    };
    let command = format!("restore '{}'", file.display());
    let board = LocalBoard::find(&unit, &command)?;
    let settings = &board.settings;
    if !args.dry_run {
        require_root(&unit, &settings.data_dir, &command)?;
    }

    let backup = Backup::read(file, args.skip_hash_check)?;
    let part = BoardPart::read_for(&board, file)?;
    let has_ca =
        part.as_ref().is_some_and(|part| part.record.has_ca()) || ca_copy::path(file).exists();
    let saved_ca = has_ca.then(|| ca_copy::load(file, &backup.cluster)).transpose()?;

    let part = part.filter(|part| !args.data_only && takes_part(&board, part));
    match &part {
        Some(part) => check_name_is_free(part, settings, &backup, saved_ca.as_ref())?,
        None => {
            unit.check_no_unfinished_restore()?;
            unit.settings()?;
        }
    }

    let plan =
        part.as_ref().map(|part| PartPlan::new(part, &backup.contents, &board)).transpose()?;
    if args.dry_run {
        return preview::print(args, settings, &backup, saved_ca.as_ref(), plan.as_ref(), printer);
    }

    if let Some(plan) = plan.as_ref().filter(|plan| !plan.is_empty() && !args.yes) {
        confirm_installation(plan)?;
    }

    let attempt = RestoreAttempt {
        args,
        unit: &unit,
        settings: settings.clone(),
        backup: &backup,
        saved_ca,
        installation: plan.map(Installation::new),
        replacement: None,
    };
    attempt.run_or_roll_back(printer)
}

/// A board that is in use under another name must not drive its pins with the backup's devices.
fn takes_part(board: &LocalBoard, part: &BoardPart) -> bool {
    let Some(own) = board.other_name(part) else { return true };
    errln!(
        "The backup is from {}, but this board is set up as {own}. It keeps its own name, files \
         and services, and gets only the cluster's data",
        part.record.name
    );
    false
}

/// Nothing in a file proves who wrote it. A compromised server could send a full backup to a client
/// that requests a snapshot, and only the operator knows where the file came from.
fn confirm_installation(plan: &PartPlan) -> CliResult {
    let question = format!(
        "The backup contains the files and units of {}, which may run as root. Install them only if \
         you made the file with `sudo solder backup --full` or its timer.\nInstall them?",
        plan.part.record.name.escape_debug()
    );
    if prompt::confirm(&question) != Some(false) {
        return Ok(());
    }

    Err(CliError::other(
        "nothing was changed. Use --dry-run to list the files, or --data-only to leave them out",
    )
    .with_code(ErrorCode::Interrupted))
}

/// Fails if the backup's board responds from another SD card.
fn check_name_is_free(
    part: &BoardPart,
    settings: &Settings,
    backup: &Backup,
    ca: Option<&CaBackup>,
) -> CliResult {
    let name = &part.record.name;
    if !original_board::is_running(part, settings, backup, ca) {
        return Ok(());
    }

    Err(CliError::other(format!(
        "{name} is still running, and two boards must not have one name. Switch {name} off first, \
         or restore the backup there"
    ))
    .with_code(ErrorCode::AlreadyExists))
}

struct RestoreAttempt<'a> {
    args: &'a RestoreArgs,
    unit: &'a Unit,
    /// The settings from the backup, once its files are installed.
    settings: Settings,
    backup: &'a Backup,
    /// The CA from a full backup or from `FILE.authority`.
    saved_ca: Option<CaBackup>,
    /// Set if this board gets the files of a full backup.
    installation: Option<Installation<'a>>,
    /// Set once the new data directory is in place. It can bring the old directory back.
    replacement: Option<Replacement>,
}

/// Who can access the restored cluster.
struct Credentials {
    ca: Option<CaBackup>,
    /// Clients still trust the board: it keeps the CA, or uses the operator's own certificate.
    keeps_certificate: bool,
    tokens: ChosenTokens,
    auth: AuthState,
}

/// What the new data directory contains.
struct NewData {
    board_name: String,
    keys: u64,
    services: Vec<String>,
}

impl<'a> RestoreAttempt<'a> {
    fn run_or_roll_back(mut self, printer: Printer) -> CliResult {
        // Ask for the tokens to keep, or validate `--accesses`, before the service is down. The
        // running server's tokens are the right ones to offer only if the backup is from its cluster.
        let mut choice = self.args.accesses.clone();
        let is_own_backup = self.backup.lists_board(&self.settings.data_dir);
        if self.unit.is_running && (is_own_backup || choice.is_some()) {
            let client = poll::client(&self.settings)?;
            choice = tokens::prompt_early(choice, &client, self.backup.token_names())?;
        }

        // A lost SSH connection or Ctrl-C must not leave the board without its service.
        let mut signals = child::stop_signals()?;
        let result = self.run(choice, &mut signals);
        let RestoreAttempt { unit, settings, installation, replacement, .. } = self;
        let restored = match result {
            Ok(restored) => restored,
            Err(error) => {
                return Err(roll_back_board(unit, replacement, installation, error, "restored"));
            }
        };

        let board = installation.map(|installation| installation.finish(&settings.data_dir));
        let old = replacement.and_then(Replacement::commit);
        restored.print(old.as_deref(), board, printer)
    }

    /// Stops the service, builds and swaps in the new data directory, and waits for the server.
    /// Sets `self.replacement` as soon as there is something to roll back. `choice` names the
    /// access tokens to keep, if the operator has chosen already.
    fn run(&mut self, choice: Option<String>, stop: &mut Signals) -> CliResult<RestoredBoard<'a>> {
        self.unit.stop()?;
        if let Some(installation) = &mut self.installation {
            self.settings = installation.write_files()?.settings()?;
        }
        let client = poll::client(&self.settings)?;

        let (current, ca) = self.read_current_data();
        let survey = Survey::take(&self.settings, self.backup, current.as_ref(), ca.as_ref());
        let newest = survey.newest(current.as_ref());
        let raised =
            revision::for_restore(&self.settings, self.backup, &survey, self.args.bump_revision);
        if raised.is_some() && self.args.keep_history {
            revision::warn_of_compaction(&self.settings);
        }
        let credentials = self.choose_credentials(newest, ca, choice)?;
        let NewData { board_name, keys, services } =
            self.replace_data(newest, &credentials, raised)?;
        if let Some(installation) = &self.installation {
            installation.release()?;
        }

        let restart = self.unit.restart()?;
        let poll = async || poll_serving(&client, self.is_alone()).await;
        let readiness = poll::until_interrupted(self.unit, &restart, stop, poll)?;
        let awaits_quorum = readiness == Readiness::AwaitingQuorum;

        let Credentials { ca, keeps_certificate, tokens, auth } = credentials;
        let backup = self.backup;
        let has_unchosen_tokens = keeps_certificate
            && backup.tokens.token_names().iter().any(|name| tokens.undecided.contains(name));
        let is_date_unconfirmed =
            raised.is_some() && self.is_alone() && revision::depends_on_unconfirmed_date(&survey);
        let outcome = RestoreOutcome {
            backup,
            settings: self.settings.clone(),
            replaced: survey.replaced(current),
            name: board_name,
            auth,
            tokens: tokens.kept,
            kept_ca: ca.is_some(),
            services,
        };
        Ok(RestoredBoard {
            outcome,
            keys,
            awaits_quorum,
            has_unchosen_tokens,
            is_date_unconfirmed,
            survey: survey.report,
        })
    }

    /// Whether the board starts a cluster alone, and not with others from a static member list.
    fn is_alone(&self) -> bool {
        self.settings.peers.initial_cluster.len() <= 1
    }

    /// Reads the data of the stopped server, and returns it with the CA of the backup's cluster.
    /// Ignores errors, because damaged data is a common reason to restore.
    fn read_current_data(&mut self) -> (Option<CurrentData>, Option<CaBackup>) {
        let dir = &self.settings.data_dir;
        let saved_ca = self.saved_ca.take();
        let Ok(_owner) = act_as_owner(dir) else { return (None, saved_ca) };
        let Ok(Some(store)) = Predecessor::read(dir) else { return (None, saved_ca) };

        let own_ca = CaBackup::from_key_dir(&board::tls_dir(dir), self.backup.cluster.id)
            .ok()
            .map(|(ca, _)| ca);
        let has_same_ca = match (&own_ca, &saved_ca) {
            (Some(own), Some(saved)) => own.ca_fingerprint() == saved.ca_fingerprint(),
            _ => false,
        };
        let relation = store.cluster.relation_to(&self.backup.cluster, has_same_ca);
        let current = CurrentData { store, relation };

        // Prefer the saved CA, and fall back to the board's if it is from the backup's cluster. The
        // exception is a newer copy of the same CA. A copy can include a CA for HTTPS, which
        // may have been replaced since the backup because an SD card was stolen.
        let ca = if has_same_ca && current.is_newer() {
            own_ca
        } else {
            saved_ca.or(own_ca.filter(|_| current.is_related()))
        };
        (Some(current), ca)
    }

    fn choose_credentials(
        &self,
        current: Option<&CurrentData>,
        ca: Option<CaBackup>,
        choice: Option<String>,
    ) -> CliResult<Credentials> {
        // The CA is only for a cluster that other boards join by invitation.
        let uses_invitations = self.is_alone() && self.settings.peers.network.is_some();
        let ca = if uses_invitations { ca } else { None };

        let keeps_certificate = ca.is_some() || self.settings.clients.client_tls.is_some();
        let tokens = choose_tokens(self.backup, current, choice, keeps_certificate)?;

        let saved_auth = &self.backup.cluster.auth;
        let auth = if self.args.auth_from_backup {
            saved_auth.clone()
        } else {
            choose_auth(saved_auth, current)
        };
        Ok(Credentials { ca, keeps_certificate, tokens, auth })
    }

    /// Builds the new data directory and swaps it in.
    fn replace_data(
        &mut self,
        current: Option<&CurrentData>,
        credentials: &Credentials,
        raised: Option<Revision>,
    ) -> CliResult<NewData> {
        let dir = &self.settings.data_dir;
        let Credentials { ca, tokens, auth, .. } = credentials;
        let saved = self.backup.contents.head.revision;
        let config = RestoreConfig {
            bump_revision: raised.map_or(0, |raised| raised.0.abs_diff(saved.0)),
            mark_compacted: raised.is_some() && !self.args.keep_history,
            revision_in_id: raised,
            ca: ca.as_ref(),
            inherited: Some(&tokens.kept),
            undecided_tokens: &tokens.undecided,
            lost_tokens: Some(&tokens.lost),
            auth: Some(auth),
            replaced: current.map(|current| (&current.store.cluster, current.relation)),
            ..RestoreConfig::default()
        };

        let mut options = member_options(&self.settings);
        // A name in the settings wins.
        if self.settings.is_default_name {
            if let Some(installation) = &self.installation {
                options.name.clone_from(&installation.plan.part.record.name);
                options.naming.host_name = None;
            } else if let Some(current) = data_dir::inspect(dir, board::record::BoardName::read) {
                options.name = current.name;
            }
        }

        let mut keys = 0;
        let replacement = data_dir::replace(dir, self.unit.require_owner(dir)?, |new| {
            new.clone_into(&mut options.data_dir);
            self.backup.restore(&options, config)?;
            keys = snapshot::count_keys(new)?;
            if let Some(installation) = &self.installation {
                data_dir::copy_record(dir, new)?;
                installation.write_record(new)?;
            }
            Ok(())
        })?;
        self.replacement = Some(replacement);

        // The server runs no service from an unreadable file, so all need to be added again.
        let services = saved_instance_ids(dir).unwrap_or_default();
        Ok(NewData { board_name: options.name, keys, services })
    }
}

/// A board that runs with the restored data.
struct RestoredBoard<'a> {
    outcome: RestoreOutcome<'a>,
    keys: u64,
    /// Other boards must be restored from the same snapshot before the cluster can serve.
    awaits_quorum: bool,
    /// The backup has tokens that were left out only because the operator made no choice.
    has_unchosen_tokens: bool,
    /// The new revision comes from a clock that may be wrong.
    is_date_unconfirmed: bool,
    survey: SurveyReport,
}

#[derive(Serialize)]
struct RestoreReport {
    keys: u64,
    revision: i64,
    awaits_quorum: bool,
    /// The directory to which the board's previous data was moved.
    old_data: Option<String>,
    /// What the board got from a full backup.
    board: Option<PartReport>,
    #[serde(flatten)]
    survey: SurveyReport,
}

impl Report for RestoreReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        let RestoreReport { keys, revision, .. } = self;
        let noun = if *keys == 1 { "key" } else { "keys" };
        output.line(format_args!("restored: {keys} {noun}, as of revision {revision}"));
        if let Some(board) = &self.board {
            board.write_text(output);
        }
    }
}

impl RestoredBoard<'_> {
    fn print(
        &self,
        old_data: Option<&Path>,
        board: Option<PartReport>,
        printer: Printer,
    ) -> CliResult {
        let report = RestoreReport {
            keys: self.keys,
            revision: self.outcome.backup.contents.head.revision.0,
            awaits_quorum: self.awaits_quorum,
            old_data: old_data.map(|path| path.display().to_string()),
            survey: self.survey.clone(),
            board,
        };
        printer.print_change(&report, true)?;
        if let Some(old_data) = old_data {
            errln!(
                "The old data is in {}. Delete it when you no longer need it",
                old_data.display()
            );
        }

        if self.outcome.replaced.is_none() && !self.outcome.auth.is_enabled {
            errln!(
                "This board had no readable data, so authentication is off, as in the backup. If \
                 you turned it on after the backup, add the users and run `solder auth enable` \
                 again"
            );
        }
        self.survey.print();
        if self.is_date_unconfirmed {
            errln!(
                "This board's date is not confirmed. If it is wrong, and the cluster was restored \
                 or recovered since the backup, fencing revisions can go back. In that case, set \
                 the date and restore again"
            );
        }
        self.outcome.print_next_steps();

        if self.has_unchosen_tokens {
            errln!("To keep access tokens from the backup, restore again with `--accesses NAMES`");
        }
        if self.awaits_quorum {
            errln!(
                "The cluster starts when a majority of the boards in --initial-cluster has been \
                 restored"
            );
        }
        Ok(())
    }
}
