//! Reads a token's registry from the store, and registers new members in it.

use solder_base::types::RangeRequest;
use solder_core::store::RevRecord;

use super::{
    Api, Fault, Kind, Registry, Token, Trouble,
    place::SIZE,
    registry::{Node, check},
};

/// More rows than a valid token has. The limit is needed because any client can write keys under the token's prefix,
/// and a token is read into memory whole.
const ROWS_MAX: i64 = 64;

impl Registry {
    /// Reads the registry linearizably. Fails if the token does not exist or has expired.
    pub(super) async fn read(api: &Api, token: &Token) -> Result<Registry, Fault> {
        let request = RangeRequest { range: token.keys(), limit: ROWS_MAX, ..RangeRequest::default() };
        let reader = api.member.range(request, false).await?;
        let revision = reader.revision();
        let rows: Vec<RevRecord> = reader.filter_map(|row| Some(row.into())).await?;
        Registry::of(token, &rows, revision).ok_or_else(|| Trouble::no_key(token, SIZE, 0).into())
    }
}

/// Adds a member. Its index depends on the members before it, so the write succeeds only if no other member was added
/// since the read. Otherwise this retries. The retries are few, because a token accepts only a few members.
pub(super) async fn register<'m>(
    api: &Api,
    token: &Token,
    id: &'m str,
    value: &'m str,
) -> Result<Node<'m>, Fault> {
    check(id, value)?;
    loop {
        let registry = Registry::read(api, token).await?;
        let index = registry.index();
        if registry.node(id).is_some() {
            return Err(Kind::Exists.because(format!("/{token}/{id}")).at(index).into());
        }
        if registry.is_full() {
            let size = registry.node(SIZE).map_or("?", |node| node.value);
            let count = registry.members().count();
            let cause = format!("{count} members have registered for a cluster of {size}: make a new token");
            return Err(Kind::ReadOnly.because(cause).at(index).into());
        }
        // The transaction fails if the registry has changed since it was read.
        if api.propose_txn(registry.enlist(token, id, value)).await?.succeeded {
            return Ok(Node { name: id, value, index: index + 1 });
        }
    }
}
