//! Prints what a restore did not bring back, and the operator's next steps. They go to standard
//! error, after the result.
//!
//! The report compares three states: the `backup`, the data that the restore has `replaced`, and
//! the result (`auth` and `tokens`). The replaced data is *related* if it is from the backup's
//! cluster. It is *newer* if it also has all of the backup's changes to credentials, so that it
//! knows what was revoked later. Its `inherited` field holds its access tokens and invitations.

use std::collections::BTreeSet;

use solder_auth::limited_tokens;
use solder_backup::file::BackupFile;
use solder_backup::restore::RestoreOutcome;
use solder_base::types::AuthState;
use solder_datadir::offline::ClusterSummary;
use solder_engine::remedy::{self, Card, Responders, Setup, THIS_BOARD};

use crate::Program;

pub(crate) fn print(outcome: &RestoreOutcome<'_>) {
    let steps = NextSteps(outcome);
    steps.print_users();
    steps.print_revived_credentials();
    steps.print_tokens();
    steps.print_boards();

    for part in Program::running().backup_parts {
        if let Some(advice) = part.advice_after_restore(outcome) {
            errln!("{advice}");
        }
    }
}

#[derive(derive_more::Deref)]
struct NextSteps<'a>(&'a RestoreOutcome<'a>);

impl NextSteps<'_> {
    fn print_users(&self) {
        let Some(replaced) = &self.replaced else { return };
        let saved = &self.backup.cluster.auth;
        let before = &replaced.store.cluster.auth;

        match (before.is_enabled, saved.is_enabled, self.auth.is_enabled) {
            (true, false, true) => errln!(
                "Authentication was off in the backup. It stays on, with this board's users and \
                 passwords. To turn it off, run `solder --user root auth disable`"
            ),
            (true, _, false) => errln!("Authentication is now off, as in the backup"),
            (false, _, true) => errln!("Authentication is now on, as in the backup"),
            _ => {}
        }

        let restored = user_names(&self.auth);
        if let Some(names) = list_except(user_names(saved), &restored) {
            if replaced.is_newer() {
                errln!("These users were deleted since the backup, and stay deleted: {names}");
            } else {
                errln!(
                    "These users were not restored: {names}. Add them with `solder user add NAME`"
                );
            }
        }
        if let Some(names) = list_except(user_names(before), &restored) {
            errln!("These users are not in the backup, and no longer exist: {names}");
        }
    }

    /// Lists the credentials that are valid although they may have been revoked after the backup.
    fn print_revived_credentials(&self) {
        let mut users = user_names(&self.auth);
        let mut tokens = self.tokens.token_names();
        let mut invitations = self.tokens.invitations();

        // Leave out whatever was valid just before the restore. Damaged data may lack recent
        // revocations, so it rules out nothing.
        if let Some(replaced) = &self.replaced
            && !replaced.store.is_damaged
        {
            let before = &replaced.store;
            users.retain(|name| before.cluster.auth.users.get(name) != self.auth.users.get(name));
            if replaced.is_newer() {
                let valid_before = before.inherited.token_names();
                tokens.retain(|name| !valid_before.contains(name));
                // The invitations were taken from the newer data, not from the backup.
                invitations.clear();
            }
        }

        let mut lines = String::new();
        for (kind, names, command) in [
            ("access tokens", tokens, "solder access revoke NAME"),
            ("invitations", invitations, "solder invite remove ID"),
            ("users", users, "solder user delete NAME"),
        ] {
            if !names.is_empty() {
                lines += &format!("\n  {kind}: {}   (`{command}`)", names.join(", "));
            }
        }
        if !lines.is_empty() {
            errln!(
                "These credentials from the backup are valid again. Remove any that you revoked \
                 or deleted after the backup, and repeat any password changes:{lines}"
            );
        }
    }

    fn print_tokens(&self) {
        let kept = self.tokens.token_names();
        let mut tokens = self.backup.token_names();
        let mut invitations = self.backup.tokens.invitations();
        if let Some(replaced) = &self.replaced {
            tokens.extend(replaced.store.inherited.token_names());
            invitations.extend(replaced.store.inherited.invitations());
        }

        if !kept.is_empty() {
            errln!(
                "These access tokens are still valid: {}. If a laptop reports that it knows none \
                 of the boards, run `solder login --forget-boards` there",
                kept.join(", ")
            );
        }
        for (name, rights) in limited_tokens(&self.tokens) {
            errln!("  {name} {rights}");
        }
        let lost = list_except(tokens, &kept);
        if let Some(names) = &lost {
            errln!("These access tokens are no longer valid: {names}");
        }
        if let Some(ids) = list_except(invitations, &self.tokens.invitations()) {
            errln!("These invitations are no longer valid: {ids}");
        }

        let lost_ca = !self.kept_ca && self.old_clusters().any(ClusterSummary::has_ca);
        if lost_ca {
            errln!(
                "The cluster's CA was not restored, so earlier invite URLs, access URLs and \
                 certificates are no longer valid. Browsers and curl must trust the new \
                 certificate"
            );
        }
        if lost_ca || lost.is_some() {
            errln!(
                "For each laptop or phone that has lost its access, run `solder access new` here, \
                 with the name and the flags that its token had. A token without flags may do \
                 everything. Then run `solder login` with the new URL on the laptop, or open the \
                 URL on the phone"
            );
        }
    }

    /// The backup's cluster, and the board's cluster if it has the same origin.
    fn old_clusters(&self) -> impl Iterator<Item = &ClusterSummary> {
        let related = self.replaced.iter().filter(|replaced| replaced.is_related());
        related.map(|replaced| &replaced.store.cluster).chain([&self.backup.cluster])
    }

    fn print_boards(&self) {
        // Boards listed in `--initial-cluster` do not rejoin. Each is restored separately.
        if self.settings.peers.initial_cluster.len() > 1 {
            return self.print_static_members();
        }

        if let BackupFile::Etcd(etcd) = &self.backup.file
            && etcd.members() > 1
        {
            errln!(
                "Warning: etcd had {} members, but this board starts a cluster alone. Add the \
                 other members to it with empty data directories, or restore every member with \
                 --initial-cluster",
                etcd.members()
            );
        }

        if let Some(names) = self.other_boards(self.old_clusters()) {
            let how = remedy::choose(Card::Unknown, None, Responders::Successor(THIS_BOARD))
                .with_invitations(self.settings.peers.network.is_some())
                .advice(Setup::of(self.is_service, &self.settings.data_dir).of_other_boards());
            errln!(
                "These boards must join again: {names}. For each, {how}. Until then, boards that \
                 are still running remain a separate cluster, whose writes are lost when they join"
            );
        }

        let unrelated = self.replaced.iter().filter(|replaced| !replaced.is_related());
        if let Some(names) = self.other_boards(unrelated.map(|replaced| &replaced.store.cluster)) {
            errln!(
                "The backup is from another cluster, so this board has left the cluster of \
                 {names}. Run `solder member remove {}` there",
                self.name
            );
        }
    }

    fn print_static_members(&self) {
        errln!(
            "Stop the other boards in --initial-cluster, and restore the same snapshot on each of \
             them"
        );
        let (listed, saved) =
            (self.settings.peers.initial_cluster.len(), self.backup.cluster.boards.len());
        if saved > 1 && listed != saved {
            errln!(
                "Warning: --initial-cluster lists {listed} boards, but the backup has {saved}. \
                 Restore every board with the same list, or they start separate clusters"
            );
        }

        if self.auth != self.backup.cluster.auth || !self.tokens.token_names().is_empty() {
            errln!(
                "This board only connects to boards that are restored with the same users and \
                 access tokens. If a board has lost its data, replace it with `solder member \
                 remove` and `solder member add`, or restore every board with `--auth-from-backup \
                 --accesses none`"
            );
        }
    }

    /// Lists the other boards of these clusters. This board takes the place of a sole member, even
    /// under another name.
    fn other_boards<'a>(
        &self,
        clusters: impl Iterator<Item = &'a ClusterSummary>,
    ) -> Option<String> {
        let boards =
            clusters.filter(|cluster| cluster.boards.len() > 1).flat_map(|cluster| &cluster.boards);
        let names = boards.map(|board| board.name.clone()).filter(|name| !name.is_empty());
        list_except(names.collect(), std::slice::from_ref(&self.name))
    }
}

fn user_names(auth: &AuthState) -> Vec<String> {
    auth.users.keys().cloned().collect()
}

/// Formats the names that are not `excluded` as a sorted list. Returns `None` if there are none.
fn list_except(names: Vec<String>, excluded: &[String]) -> Option<String> {
    let names: BTreeSet<String> =
        names.into_iter().filter(|name| !excluded.contains(name)).collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}
