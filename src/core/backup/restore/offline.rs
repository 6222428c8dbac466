//! Creates a data directory from a backup, as `etcdutl snapshot restore` does.

use solder_base::types::ClusterId;
use solder_cli_base::{CliResult, progress};
use solder_datadir::board::Options;
use solder_datadir::offline::{InheritedTokens, RestoreConfig};
use solder_replica::snapshot::RestoreReport;

use crate::data_dir;
use crate::file::Backup;

/// Also returns the access tokens and invitations that stay valid.
pub fn create_data_dir(
    backup: &Backup,
    options: &Options,
    config: RestoreConfig<'_>,
) -> CliResult<(RestoreReport, InheritedTokens)> {
    // Each access token names the cluster that issued it. It is valid there, and in a cluster that
    // was restored directly from that cluster with its CA. Rewriting the tokens adds a revision, so
    // it is done only when needed:
    //
    // - Without the CA, to delete them. The new cluster could otherwise get their issuer's ID.
    // - If the snapshot's cluster was itself restored, to reassign them. Their issuer may now be
    //   two restores away.
    let tokens =
        if config.ca.is_some() { backup.tokens.clone() } else { InheritedTokens::default() };
    let was_restored_before = backup.cluster.restored_from != ClusterId(0);
    let rewrites_tokens = config.ca.is_none() || was_restored_before;

    // Record that nobody revoked the dropped tokens, so that another restore may bring them back.
    let mut left_out = backup.cluster.left_out.with(&backup.tokens);
    left_out.remove(&tokens.token_names());

    let restore_config = RestoreConfig {
        inherited: rewrites_tokens.then_some(&tokens),
        left_out: Some(&left_out),
        ..config
    };
    let restored = data_dir::create(&options.data_dir, |new| {
        let options = &Options { data_dir: new.to_owned(), ..options.clone() };
        Ok(progress::during("restoring", || backup.restore(options, restore_config))?)
    })?;
    Ok((restored, tokens))
}
