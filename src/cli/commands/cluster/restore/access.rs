//! Decides which users, access tokens and invitations a restored cluster has.
//!
//! They come from the board's current data if that data is newer than the backup, so that whatever
//! was revoked stays revoked. Otherwise they come from the backup. Authentication is on if it is on
//! in either.

use std::path::Path;

use solder_base::types::{AuthState, ROOT, is_private};
use solder_core::snapshot::{self, SnapshotExtract};
use solder_edge::services::SERVICES_PREFIX;
use solder_node::startup::{BackupRelation, ClusterSummary, InheritedTokens, Predecessor};

use super::tokens;
use crate::{CliResult, progress};

/// The parts of a snapshot that a restore decides on or reports.
pub(crate) struct Backup {
    pub(crate) contents: SnapshotExtract,
    pub(crate) cluster: ClusterSummary,
    /// Empty unless the snapshot was saved with `--with-authority`.
    pub(crate) tokens: InheritedTokens,
}

impl Backup {
    /// Reads and verifies the whole file.
    pub(crate) fn read(file: &Path, skip_hash_check: bool) -> CliResult<Backup> {
        let is_needed = |key: &[u8]| is_private(key) || key.starts_with(SERVICES_PREFIX.as_bytes());
        let extract = || snapshot::extract_with(file, skip_hash_check, is_needed);
        let contents = progress::during("verifying the snapshot", extract)?;

        let cluster = ClusterSummary::from_snapshot(&contents);
        let tokens = InheritedTokens::from_snapshot(&contents);
        Ok(Backup { contents, cluster, tokens })
    }

    /// The names of all access tokens at the time of the backup, including the omitted tokens.
    pub(crate) fn token_names(&self) -> Vec<String> {
        [self.tokens.token_names(), snapshot::omitted_tokens(&self.contents.members)].concat()
    }
}

/// The data that a restore replaces.
pub(crate) struct CurrentData {
    pub(super) store: Predecessor,
    pub(super) relation: BackupRelation,
}

impl CurrentData {
    pub(super) fn is_newer(&self) -> bool {
        self.relation == BackupRelation::Newer
    }

    pub(super) fn is_related(&self) -> bool {
        self.relation != BackupRelation::Unrelated
    }

    /// Whether the data has every revocation since the backup.
    pub(super) fn has_revocations(&self) -> bool {
        self.is_newer() && !self.store.is_damaged
    }
}

/// Returns the users and roles of the restored cluster, and whether authentication is on.
pub(super) fn choose_auth(saved: &AuthState, current: Option<&CurrentData>) -> AuthState {
    let Some(current) = current else { return saved.clone() };
    let mut auth = current.store.cluster.auth.clone();

    let backup_would_disable = auth.is_enabled && !saved.is_enabled;
    if !current.is_newer() && !backup_would_disable {
        return saved.clone();
    }

    // The backup may hold secrets that were deleted before authentication was turned off.
    if saved.is_enabled && !auth.is_enabled {
        auth.is_enabled = true;

        let has_root = auth.users.get(ROOT).is_some_and(|root| root.roles.contains(ROOT));
        if !has_root && let Some(root) = saved.users.get(ROOT) {
            auth.users.insert(ROOT.to_owned(), root.clone());
        }
    }
    auth
}

/// The access tokens and invitations of the restored cluster.
pub(super) struct ChosenTokens {
    pub(super) kept: InheritedTokens,
    /// The backup's tokens that are left out, although they were not revoked or rejected.
    pub(super) undecided: Vec<String>,
}

/// Chooses the tokens and invitations, and prompts if there is no `choice` yet. `is_trusted` means
/// that clients still trust the board's certificate, without which no token is of any use.
pub(super) fn choose_tokens(
    backup: &Backup,
    current: Option<&CurrentData>,
    choice: Option<String>,
    is_trusted: bool,
) -> CliResult<ChosenTokens> {
    let newer = current.filter(|current| current.is_newer());
    let mut undecided = match newer {
        Some(newer) => newer.store.cluster.undecided_tokens(&backup.cluster).to_vec(),
        None => backup.token_names(),
    };
    if !is_trusted {
        return Ok(ChosenTokens { kept: InheritedTokens::default(), undecided });
    }

    let mut kept = newer.map_or(&backup.tokens, |newer| &newer.store.inherited).clone();
    kept.add_missing_tokens(&backup.tokens, &undecided);
    // A backup without the CA has only the names of its tokens.
    if let Some(related) = current.filter(|current| current.is_related()) {
        kept.add_missing_tokens(&related.store.inherited, &undecided);
    }

    let offered = kept.token_names();
    let choice = choice.or_else(|| tokens::prompt_for_tokens(&offered));
    let names = match (&choice, newer) {
        (Some(choice), _) => tokens::parse_choice(choice, &offered)?,
        (None, Some(newer)) if newer.has_revocations() => newer.store.inherited.token_names(),
        // The tokens may have been revoked since the backup.
        (None, _) => Vec::new(),
    };
    kept.retain_tokens(&names);

    let decided = if choice.is_some() { &offered } else { &names };
    undecided.retain(|name| !decided.contains(name));
    Ok(ChosenTokens { kept, undecided })
}
