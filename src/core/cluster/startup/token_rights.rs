//! Reads the rights of access tokens from a backup or a data directory, without a server.

use std::path::Path;

use solder_base::types::reserved::{ACCESS_PREFIX, BOARD_PREFIX};
use solder_replica::snapshot::{InternalKey, InternalKeys};

use super::inherited::{restored_from, token_name};
use super::{InheritedTokens, Predecessor};
use crate::access::stored_rights;
use crate::auth::Rights;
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

    /// The names and rights of the operators' tokens that have limits.
    pub fn limited(&self) -> Vec<(&str, Rights)> {
        let mut tokens = Vec::new();
        for row in &self.keys.rows {
            if let Some(name) = token_name(row)
                && !name.starts_with(BOARD_PREFIX)
                && let Some(rights) = stored_rights(&row.value)
                && !rights.is_unrestricted()
            {
                tokens.push((name, rights));
            }
        }
        tokens
    }
}
