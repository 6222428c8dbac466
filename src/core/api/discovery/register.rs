//! Reads a discovery token's registry (its cluster size and members) from the store, and registers
//! new members in it.

use solder_base::types::RangeRequest;
use solder_mvcc::store::RevRecord;

use super::path::SIZE_PATH;
use super::registry::{RegistryNode, validate_registration};
use super::{Api, Caller, DiscoveryResult, Registry, Token, V2Error, V2ErrorKind};

/// More rows than a valid token has. The limit is needed because any client can write keys under
/// the token's prefix, and a token is read into memory whole.
const ROWS_MAX: i64 = 64;

impl Registry {
    /// Reads the registry linearizably. Fails if the token does not exist or has expired.
    pub(super) async fn read(api: &Api, token: &Token) -> DiscoveryResult<Registry> {
        let request =
            RangeRequest { range: token.keys(), limit: ROWS_MAX, ..RangeRequest::default() };
        let serializable = false;
        let reader = api.member.range(request, serializable).await?;
        let revision = reader.revision();
        let rows: Vec<RevRecord> = reader.filter_map(|row| Some(row.into())).await?;

        Registry::from_rows(token, &rows, revision)
            .ok_or_else(|| V2Error::key_not_found(token, SIZE_PATH, 0).into())
    }
}

/// Adds a member. Its index depends on the members before it, so the write succeeds only if no
/// other member was added since the read. Otherwise this retries. The retries are few, because a
/// token accepts only a few members.
pub(super) async fn register<'m>(
    api: &Api,
    token: &Token,
    id: &'m str,
    value: &'m str,
) -> DiscoveryResult<RegistryNode<'m>> {
    validate_registration(id, value)?;

    loop {
        let registry = Registry::read(api, token).await?;
        check_can_register(&registry, token, id)?;

        // The transaction fails if the registry has changed since it was read.
        let outcome =
            api.write_txn(&Caller::board(), registry.register_txn(token, id, value)).await?;
        if outcome.succeeded {
            return Ok(RegistryNode { name: id, value, index: registry.index() + 1 });
        }
    }
}

/// Fails if `id` is already registered, or if the token accepts no more members.
fn check_can_register(registry: &Registry, token: &Token, id: &str) -> Result<(), V2Error> {
    let index = registry.index();
    if registry.node(id).is_some() {
        return Err(V2ErrorKind::EXISTS.with_cause(format!("/{token}/{id}")).at_index(index));
    }

    if registry.is_full() {
        let size = registry.node(SIZE_PATH).map_or("?", |node| node.value);
        let count = registry.members().count();
        let cause =
            format!("{count} members have registered for a cluster of {size}. Create a new token");
        return Err(V2ErrorKind::READ_ONLY.with_cause(cause).at_index(index));
    }
    Ok(())
}
