//! Reads a discovery token's registry (its cluster size and members) from the store, and registers
//! new members in it.

use solder_base::types::{RangeRequest, limits};
use solder_join::registry::{Registry, RegistryNode, SIZE_PATH, Token, is_id};
use solder_mvcc::store::RevRecord;

use super::{Api, Caller, DiscoveryResult, V2Error, V2ErrorKind};

/// More rows than a valid token has. The limit is needed because any client can write keys under
/// the token's prefix, and a token is read into memory whole.
const ROWS_MAX: i64 = 64;

/// Reads the registry linearizably. Fails if the token does not exist or has expired.
pub(super) async fn read_registry(api: &Api, token: &Token) -> DiscoveryResult<Registry> {
    let request = RangeRequest { range: token.keys(), limit: ROWS_MAX, ..RangeRequest::default() };
    let serializable = false;
    let reader = api.member.range(request, serializable).await?;
    let revision = reader.revision();
    let rows: Vec<RevRecord> = reader.filter_map(|row| Some(row.into())).await?;

    Registry::from_rows(token, &rows, revision)
        .ok_or_else(|| V2Error::key_not_found(token, SIZE_PATH, 0).into())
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
        let registry = read_registry(api, token).await?;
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

/// Validates a registration. It can never be removed, so an invalid one would break the token for
/// all boards.
fn validate_registration(id: &str, value: &str) -> Result<(), V2Error> {
    if id.is_empty() || id == SIZE_PATH {
        return Err(V2ErrorKind::READ_ONLY.with_cause("a token cannot be changed"));
    }
    if !is_id(id) {
        let cause = "an ID must be at most 64 letters, digits, hyphens and dots";
        return Err(V2ErrorKind::INVALID_FIELD.with_cause(cause));
    }

    if value.len() > limits::DISCOVERY_VALUE_BYTES_MAX || !value.split(',').all(is_named_url) {
        let cause = format!(
            "the value must be NAME=URL[,NAME=URL] and at most {} bytes long",
            limits::DISCOVERY_VALUE_BYTES_MAX
        );
        return Err(V2ErrorKind::INVALID_FIELD.with_cause(cause));
    }
    Ok(())
}

/// Returns whether `text` has the form `NAME=URL`.
fn is_named_url(text: &str) -> bool {
    text.split_once('=').is_some_and(|(name, url)| !name.is_empty() && url.contains("://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_the_id_and_value_of_a_registration() {
        let longest = format!("a=http://{}", "b".repeat(limits::DISCOVERY_VALUE_BYTES_MAX - 9));

        for good in ["a=http://b:1", "a=http://b:1,a=https://[::1]:2", &longest] {
            assert!(validate_registration("8e9e05c52164694d", good).is_ok(), "{good}");
        }

        for bad in [
            "",
            "a",
            "=http://b:1",
            "a=b",
            "a=http://b:1,",
            "a=http://b:1,c",
            &format!("{longest}b"),
        ] {
            assert!(validate_registration("8e9e05c52164694d", bad).is_err(), "{bad}");
        }

        for bad in ["", SIZE_PATH, "_config", "a/b"] {
            assert!(validate_registration(bad, "a=http://b:1").is_err(), "{bad}");
        }
    }
}
