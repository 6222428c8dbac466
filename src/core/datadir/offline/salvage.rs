//! Salvages a damaged data directory without bringing back access that was withdrawn.
//!
//! A lost write may have revoked a token or changed a password. The board saves its [`AccessRules`]
//! in a separate file before it reports such a change, so those rules replace the salvaged ones.

use std::path::Path;

use solder_base::system::act_as_owner;
use solder_base::types::reserved::ACCESS_PREFIX;
use solder_base::types::{Bytes, Command, PutRequest};
use solder_engine::storage::saved_access::AccessRules;
use solder_engine::storage::token_feed;
use solder_mvcc::store::Loss;
use solder_replica::snapshot::{Salvage, SnapshotError};

use super::force_new_cluster::delete;
use crate::board::host::read_access_rules;

/// See [`Salvage::read`].
pub fn salvage(dir: &Path, out: &Path, keep_doubtful: bool) -> Result<Salvage, SnapshotError> {
    let mut salvage = Salvage::read(dir, out, keep_doubtful)?;
    let saved = act_as_owner(dir).ok().and_then(|_owner| read_access_rules(dir));
    let saved = saved.filter(|saved| saved.outline().cluster == salvage.store().cluster());

    let has_lost_users = salvage.losses().iter().any(|loss| matches!(loss, Loss::Users { .. }));
    match saved {
        Some(saved) if has_lost_users || saved.applied.index > salvage.last_entry() => {
            apply_rules(&mut salvage, &saved)?;
        }
        _ => delete_changed_tokens(&mut salvage)?,
    }
    Ok(salvage)
}

fn apply_rules(salvage: &mut Salvage, saved: &AccessRules) -> Result<(), SnapshotError> {
    let key_of = |name: &str| Bytes::from(format!("{ACCESS_PREFIX}{name}").into_bytes());
    let salvaged = token_feed::read(salvage.store())?;

    for token in salvaged.iter().filter(|token| !saved.tokens.contains(token)) {
        salvage.run(&delete(key_of(&token.name)))?;
    }
    // The store rejects a token whose lease is lost.
    for token in saved.tokens.iter().filter(|token| !salvaged.contains(token)) {
        let (key, value, lease) = (key_of(&token.name), token.value.clone(), token.lease);
        salvage.run(&Command::Put(PutRequest { key, value, lease, ..PutRequest::default() }))?;
    }

    let restored = token_feed::read(salvage.store())?;
    let is_lost = |key: &Bytes| {
        let wanted = saved.tokens.iter().find(|token| key_of(&token.name) == *key);
        !is_token(key) || wanted.is_some_and(|token| !restored.contains(token))
    };
    salvage.retain_losses(|loss| loss.key().is_none_or(is_lost));

    match saved.users() {
        Some((_, users)) => salvage.replace_users(users),
        None => Ok(()),
    }
}

/// Without newer rules, any lost change of a token may have been its revocation.
fn delete_changed_tokens(salvage: &mut Salvage) -> Result<(), SnapshotError> {
    let keys = salvage.losses().iter().filter_map(Loss::key).filter(|key| is_token(key));
    for key in Vec::from_iter(keys.cloned()) {
        salvage.run(&delete(key))?;
    }
    Ok(())
}

fn is_token(key: &[u8]) -> bool {
    key.starts_with(ACCESS_PREFIX.as_bytes())
}
