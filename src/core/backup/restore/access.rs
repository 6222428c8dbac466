//! Decides which users, access tokens and invitations a restored cluster has.
//!
//! A restore must not bring back a revoked credential. Suppose that Monday's backup has the token
//! of a phone, which is stolen and revoked on Tuesday. A restore on Wednesday should return
//! Monday's keys, but keep Tuesday's credentials. So this module also consults the *current data*,
//! which the restore replaces. `survey` finds it on this board or on a running member.
//! That data is one of:
//!
//! - *Newer*: it has all of the backup's changes to credentials, and possibly later changes. The
//!   credentials then come from the current data. In the other cases they come from the backup.
//! - *Older*: it is from the same cluster, but may lack some of those changes.
//! - *Unrelated*: it is from another cluster, as on a new SD card.
//!
//! Authentication is on if it is on in either the backup or the current data.
//!
//! A restore can leave out a token that nobody has revoked, for example because a script could not
//! prompt. The restored cluster keeps such tokens in its [`TokenLedger`].

use solder_base::input;
use solder_base::types::{AuthState, ROOT};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_datadir::offline::{
    BackupRelation, InheritedTokens, Predecessor, TokenLedger, TokenState,
};

use crate::file::Backup;
use crate::tokens::{self, TokenPrompt};
use crate::warning::Warning;

/// The data that a restore replaces.
#[derive(Clone)]
pub struct CurrentData {
    /// The data's users (`cluster.auth`), and its tokens and invitations (`inherited`).
    pub store: Predecessor,
    pub relation: BackupRelation,
}

impl CurrentData {
    pub fn is_newer(&self) -> bool {
        self.relation == BackupRelation::Newer
    }

    pub fn is_related(&self) -> bool {
        self.relation != BackupRelation::Unrelated
    }

    /// Whether the data has every revocation that has reached its board since the backup.
    pub(crate) fn knows_all_revocations(&self) -> bool {
        self.is_newer() && !self.store.is_damaged
    }
}

/// Returns the users and roles of the restored cluster, and whether authentication is on.
pub(crate) fn choose_auth(saved: &AuthState, current: Option<&CurrentData>) -> AuthState {
    let Some(current) = current else { return saved.clone() };
    let mut auth = current.store.cluster.auth.clone();

    let backup_would_disable = auth.is_enabled && !saved.is_enabled;
    let keeps_current_users = current.is_newer() || backup_would_disable;
    if !keeps_current_users {
        return saved.clone();
    }

    // Turn authentication back on. The restored keys may hold secrets that the operator deleted
    // before turning it off.
    if saved.is_enabled && !auth.is_enabled {
        auth.is_enabled = true;

        // Without a root user, nobody could manage the cluster afterwards.
        let has_root = auth.users.get(ROOT).is_some_and(|root| root.roles.contains(ROOT));
        if !has_root && let Some(root) = saved.users.get(ROOT) {
            auth.users.insert(ROOT.to_owned(), root.clone());
        }
    }
    auth
}

/// The access tokens and invitations of the restored cluster.
#[derive(Default)]
pub struct ChosenTokens {
    pub kept: InheritedTokens,
    /// The tokens that are left out, although they were not revoked or rejected.
    pub left_out: TokenLedger,
    /// The backup has tokens that are left out only because the operator made no choice.
    pub has_unchosen: bool,
    pub warning: Option<Warning>,
}

/// Chooses the tokens and invitations. `choice` is the operator's selection of tokens (`all`,
/// `none` or names), and this prompts if there is none yet. `keeps_certificate` means that clients
/// will still trust the board's certificate, without which no token is of any use.
pub(crate) fn choose_tokens(
    backup: &Backup,
    current: Option<&CurrentData>,
    choice: Option<String>,
    keeps_certificate: bool,
    prompt: TokenPrompt,
) -> CliResult<ChosenTokens> {
    let newer = current.filter(|current| current.is_newer() && current.store.knows_tokens);

    let (cluster, valid) = match newer {
        Some(newer) => (&newer.store.cluster, &newer.store.inherited),
        None => (&backup.cluster, &backup.tokens),
    };
    let mut ledger = cluster.left_out.with(valid);
    if !keeps_certificate {
        check_tokens_may_be_lost(backup, choice.as_deref())?;
        return Ok(ChosenTokens { left_out: ledger, ..ChosenTokens::default() });
    }

    // Collect the candidates: the most recent set of tokens, and the backup's unrevoked tokens.
    let unrevoked = ledger.names(TokenState::Unrevoked, &backup.cluster, &backup.tokens);
    let mut kept = valid.clone();
    kept.add_missing_tokens(&backup.tokens, &unrevoked);
    // A backup without the CA has only their names, but the board may still have the tokens.
    if let Some(related) = current.filter(|current| current.is_related()) {
        kept.add_missing_tokens(&related.store.inherited, &unrevoked);
    }
    let warning = add_doubtful_tokens(&mut kept, backup, &ledger, choice.as_deref());

    // Keep the candidates that the operator selects. Without a selection, keep only tokens that are
    // known to be unrevoked. A full backup must not lock clients out, so the survey only warns.
    let offered = kept.token_names();
    let choice = choice.or_else(|| prompt(&offered));
    let names = match (&choice, newer) {
        (Some(choice), _) => tokens::parse_choice(choice, &offered)?,
        (None, _) if backup.is_full() => offered.clone(),
        (None, Some(newer)) if newer.knows_all_revocations() => newer.store.inherited.token_names(),
        // The tokens may have been revoked since the backup.
        (None, _) => Vec::new(),
    };
    kept.retain_tokens(&names);

    // An operator who made a selection has rejected the other offered tokens. Without a selection,
    // whatever was left out stays in the ledger.
    let decided = if choice.is_some() { &offered } else { &names };
    ledger.remove(decided);
    let is_unchosen = |name| unrevoked.contains(name) && !decided.contains(name);
    let saved = backup.tokens.token_names();
    let has_unchosen = saved.iter().any(is_unchosen);
    Ok(ChosenTokens { kept, left_out: ledger, has_unchosen, warning })
}

/// If only the name of a lost token is known, the backup's token may be its revoked predecessor. So
/// the operator must name the token, and `all` does not include it.
fn add_doubtful_tokens(
    kept: &mut InheritedTokens,
    backup: &Backup,
    ledger: &TokenLedger,
    choice: Option<&str>,
) -> Option<Warning> {
    let mut doubtful = ledger.names(TokenState::Doubtful, &backup.cluster, &backup.tokens);
    doubtful.retain(|name| !backup.cluster.omitted_tokens.contains(name));
    let choice = input::unquote(choice.unwrap_or_default());
    let mut named = doubtful.clone();
    named.retain(|name| input::split_words(choice).any(|word| word == name));
    kept.add_missing_tokens(&backup.tokens, &named);

    let present = kept.token_names();
    doubtful.retain(|name| !present.contains(name));
    (!doubtful.is_empty()).then_some(Warning::DoubtfulTokens(doubtful))
}

/// A full backup is expected to restore the tokens, but that of a learner has no CA key.
fn check_tokens_may_be_lost(backup: &Backup, choice: Option<&str>) -> CliResult {
    if !backup.is_full() || !backup.cluster.has_ca() {
        return Ok(());
    }

    let wanted = tokens::parse_choice(choice.unwrap_or("all"), &backup.token_names())?;
    if wanted.is_empty() {
        return Ok(());
    }

    Err(CliError::other(format!(
        "the cluster's CA cannot be restored, so these access tokens would stop working: {}\n\
         Restore the full backup of a voter, or pass `--accesses none` to discard the tokens",
        wanted.join(", ")
    ))
    .with_code(ErrorCode::Rejected))
}
