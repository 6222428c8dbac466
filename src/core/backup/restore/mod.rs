//! `solder restore`: restores this board from a snapshot, the *backup*.
//!
//! 1. Verify the backup, while the service still runs.
//! 2. Stop the service, and read the board's current data. It may know of credentials that were
//!    revoked after the backup. `access` decides which users and access tokens to keep.
//! 3. Build a new data directory, and swap it in. The old directory is kept.
//! 4. Start the service, and wait until it serves. If any step fails, put the old directory back.
//!
//! The operator stops and starts a plain process: see [`Server`].
//!
//! The board starts a new cluster, which the other boards then join. With a static member list
//! (`--initial-cluster`), each board is restored separately instead.
//!
//! Clients trust the cluster's certificate authority (CA), which a snapshot does not contain. To
//! keep them working, the restore takes the CA from `FILE.authority` or from the current data.
//!
//! A full backup contains the CA and a `board_part`, whose files are installed in step 2.

pub mod access;
pub mod offline;
pub mod preview;

use async_signal::Signals;
use serde::Serialize;
use solder_base::system::act_as_owner;
use solder_base::types::{AuthState, Revision};
use solder_cli_base::CliResult;
use solder_config::{Settings, member_options};
use solder_datadir::board;
use solder_datadir::offline::{InheritedTokens, Predecessor, RestoreConfig};
use solder_peer::CaBackup;
use solder_replica::snapshot;

use crate::board_part::{Installation, PartReport};
use crate::data_dir::{self, Replacement};
use crate::file::Backup;
use crate::restore::access::{ChosenTokens, CurrentData, choose_auth, choose_tokens};
use crate::server::Server;
use crate::survey::{Survey, SurveyReport};
use crate::tokens::TokenPrompt;
use crate::warning::Warning;
use crate::{Drains, Parts, part, revision};

pub struct RestoreAttempt<'a> {
    // The operator's choices, which `solder restore --help` describes.
    pub auth_from_backup: bool,
    pub keep_history: bool,
    pub bump_revision: Option<i64>,
    pub prompt: TokenPrompt,

    pub parts: Parts,
    pub server: &'a Server,
    /// The settings from the backup, once its files are installed.
    pub settings: Settings,
    pub backup: &'a Backup,
    /// The CA from a full backup or from `FILE.authority`.
    pub saved_ca: Option<CaBackup>,
    /// Set if this board gets the files of a full backup.
    pub installation: Option<Installation<'a>>,
    /// Set once the new data directory is in place. It can bring the old directory back.
    pub replacement: Option<Replacement>,
}

/// Who can access the restored cluster.
struct Credentials {
    ca: Option<CaBackup>,
    tokens: ChosenTokens,
    auth: AuthState,
}

impl<'a> RestoreAttempt<'a> {
    /// Stops the service, builds and swaps in the new data directory, and waits for the server.
    /// Sets `self.replacement` as soon as there is something to roll back. `choice` names the
    /// access tokens to keep, if the operator has chosen already.
    pub fn run(
        &mut self,
        choice: Option<String>,
        stop: &mut Signals,
    ) -> CliResult<RestoredBoard<'a>> {
        self.server.stop()?;
        if let Some(installation) = &mut self.installation {
            self.settings = installation.write_files()?.settings(self.settings.sections)?;
        }

        let (current, ca) = self.read_current_data();
        let mut survey = Survey::take(&self.settings, self.backup, current.as_ref(), ca.as_ref());
        let newest = survey.newest(current.as_ref());
        let mut warnings = Vec::new();
        let raised = revision::for_restore(self, &survey, &mut warnings);
        let credentials = self.choose_credentials(newest, ca, choice)?;
        let drains = self.newer_drains(current.as_ref());
        let (board_name, keys) = self.replace_data(newest, &credentials, raised, drains)?;
        // The server runs no service from an unreadable file, so all need to be added again.
        let services =
            part::saved_instances(self.parts, &self.settings.data_dir).unwrap_or_default();
        if let Some(installation) = &self.installation {
            installation.release()?;
        }

        let awaits_quorum = self.server.start(&self.settings, self.is_alone(), stop)?;

        let Credentials { ca, tokens, auth } = credentials;
        warnings.extend(tokens.warning);
        survey.report.silent_boards.remove(&board_name);
        let outcome = RestoreOutcome {
            backup: self.backup,
            settings: self.settings.clone(),
            replaced: survey.replaced(current),
            is_service: self.server.unit().is_some(),
            name: board_name,
            auth,
            tokens: tokens.kept,
            kept_ca: ca.is_some(),
            services,
        };
        let report = RestoreSummary {
            keys,
            revision: self.backup.contents.head.revision.0,
            awaits_quorum,
            old_data: None,
            board: None,
            survey: survey.report,
        };
        Ok(RestoredBoard { outcome, report, has_unchosen_tokens: tokens.has_unchosen, warnings })
    }

    /// Whether the board starts a cluster alone, and not with others from a static member list.
    pub(crate) fn is_alone(&self) -> bool {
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

    /// The board's own drains, if they are newer than the backup. A rollback of the keys neither
    /// ends a drain nor brings an ended drain back.
    fn newer_drains(&self, current: Option<&CurrentData>) -> Option<Box<dyn Drains>> {
        if !current?.is_newer() {
            return None;
        }
        part::read_drains(self.parts, &self.settings.data_dir)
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
        let tokens = choose_tokens(self.backup, current, choice, keeps_certificate, self.prompt)?;
        let auth =
            choose_auth(&self.backup.cluster.auth, current.filter(|_| !self.auth_from_backup));
        Ok(Credentials { ca, tokens, auth })
    }

    /// Builds the new data directory and swaps it in. Returns the board's name, and the number of
    /// keys.
    fn replace_data(
        &mut self,
        current: Option<&CurrentData>,
        credentials: &Credentials,
        raised: Option<Revision>,
        drains: Option<Box<dyn Drains>>,
    ) -> CliResult<(String, u64)> {
        let dir = &self.settings.data_dir;
        let Credentials { ca, tokens, auth, .. } = credentials;
        let saved = self.backup.contents.head.revision;
        let config = RestoreConfig {
            bump_revision: raised.map_or(0, |raised| raised.0.abs_diff(saved.0)),
            mark_compacted: raised.is_some() && !self.keep_history,
            revision_in_id: raised,
            ca: ca.as_ref(),
            inherited: Some(&tokens.kept),
            left_out: Some(&tokens.left_out),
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
        let replacement = data_dir::replace(dir, self.server.owner(dir)?, |new| {
            new.clone_into(&mut options.data_dir);
            self.backup.restore(&options, config)?;
            keys = snapshot::count_keys(new)?;
            if let Some(installation) = &mut self.installation {
                if drains.is_some() {
                    installation.plan.drains = drains;
                }
                installation.write_record(new)?;
            } else if let Some(drains) = drains {
                drains.save(new)?;
            }
            Ok(())
        })?;
        self.replacement = Some(replacement);
        Ok((options.name, keys))
    }
}

/// A board that has the restored data.
pub struct RestoredBoard<'a> {
    pub outcome: RestoreOutcome<'a>,
    pub report: RestoreSummary,
    /// The backup has tokens that were left out only because the operator made no choice.
    pub has_unchosen_tokens: bool,
    pub warnings: Vec<Warning>,
}

/// The result of the command. `old_data` and `board` are set once there can be no rollback.
#[derive(Serialize)]
pub struct RestoreSummary {
    pub keys: u64,
    pub revision: i64,
    /// Other boards must be restored from the same snapshot before the cluster can serve.
    pub awaits_quorum: bool,
    /// The directory to which the board's previous data was moved.
    pub old_data: Option<String>,
    /// What the board got from a full backup.
    pub board: Option<PartReport>,
    #[serde(flatten)]
    pub survey: SurveyReport,
}

/// What a restore started from, and what it created.
pub struct RestoreOutcome<'a> {
    pub backup: &'a Backup,
    pub settings: Settings,
    /// `None` if the board had no readable data.
    pub replaced: Option<CurrentData>,
    pub is_service: bool,
    /// The name of the restored board.
    pub name: String,
    pub auth: AuthState,
    pub tokens: InheritedTokens,
    pub kept_ca: bool,
    /// The IDs of the service instances that the new data directory defines.
    pub services: Vec<String>,
}
