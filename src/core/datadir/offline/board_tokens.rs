//! Reads the access tokens of a backup or a data directory, without a server.

use std::path::Path;

use solder_base::types::reserved::ACCESS_PREFIX;
use solder_replica::snapshot::{InternalKey, InternalKeys};

use super::inherited::{restored_from, token_name};
use super::{InheritedTokens, Predecessor};
use crate::board;
use crate::board::host::read_access_rules;

impl InheritedTokens {
    /// The tokens of a board whose server may be running. Empty if they are unreadable.
    pub fn of_board(data_dir: &Path) -> InheritedTokens {
        if !board::is_in_use(data_dir)
            && let Ok(Some(stopped)) = Predecessor::read(data_dir)
            && !stopped.is_damaged
        {
            return stopped.inherited;
        }

        let Some(saved) = read_access_rules(data_dir) else { return InheritedTokens::default() };
        let cluster_ids = [saved.outline().cluster, restored_from(&saved.members)];
        let rows = saved.tokens.into_iter().map(|row| InternalKey {
            key: format!("{ACCESS_PREFIX}{}", row.name).into_bytes().into(),
            value: row.value,
            lease: row.lease,
        });
        InheritedTokens::issued_by(
            InternalKeys { rows: rows.collect(), leases: Vec::new() },
            &cluster_ids,
        )
    }

    /// The name and the stored value of each token.
    pub fn stored_values(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.keys.rows.iter().filter_map(|row| Some((token_name(row)?, &row.value[..])))
    }
}
