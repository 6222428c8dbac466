//! Conditional writes: turns `--if-absent`, `--if-value`, `--if-rev` and `--if-locked` into a
//! transaction.

use std::ffi::OsString;

use solder_base::types::Bytes;
use solder_client::internal::equal;
use solder_client::rpc::CompareOperand::{CreateRevision, ModRevision, Value};
use solder_client::rpc::{
    Compare, CompareTarget, KeyValue, RangeRequest, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};

use super::lock::{KEY_VAR, REVISION_VAR};
use crate::{CliError, CliResult, ErrorCode, Session, go, os_bytes};

/// The `--if-*` flags of a write. All that are set must hold.
pub(crate) struct WriteCondition {
    pub(crate) absent: bool,
    pub(crate) value: Option<OsString>,
    /// The mod revision that the key must have.
    pub(crate) revision: Option<i64>,
    pub(crate) lock: Option<HeldLock>,
}

/// The lock that `solder lock` holds for this command.
pub(crate) struct HeldLock {
    key: Bytes,
    /// The key's create revision.
    revision: i64,
}

impl HeldLock {
    /// Reads the lock from the environment variables that `solder lock` sets for its child command.
    pub(crate) fn from_environment() -> CliResult<HeldLock> {
        let key = std::env::var_os(KEY_VAR).map(|key| os_bytes(&key));
        let revision = std::env::var(REVISION_VAR).ok().and_then(|text| text.parse().ok());

        match (key, revision) {
            (Some(key), Some(revision)) => Ok(HeldLock { key, revision }),
            _ => Err(CliError::usage(format!(
                "{KEY_VAR} and {REVISION_VAR} are not set. \
                 Use --if-locked only in a command that `solder lock` runs"
            ))),
        }
    }

    /// Whether the lock's key was deleted or recreated. `found` is the result of reading that key.
    fn is_lost(&self, found: Option<&ResponseOp>) -> bool {
        let Some(ResponseOp::Range(found)) = found else { return false };
        found.kvs.first().is_none_or(|kv| kv.create_revision != self.revision)
    }
}

impl WriteCondition {
    /// The comparisons; none if there is no condition.
    pub(crate) fn compares(&self, key: &Bytes) -> Vec<Compare> {
        let mut compares = Vec::new();
        if self.absent {
            compares.push(equal(key, CompareTarget::Create, CreateRevision(0)));
        }
        if let Some(value) = &self.value {
            compares.push(equal(key, CompareTarget::Value, Value(os_bytes(value))));
        }
        if let Some(revision) = self.revision {
            compares.push(equal(key, CompareTarget::Mod, ModRevision(revision)));
        }
        if let Some(lock) = &self.lock {
            compares.push(equal(&lock.key, CompareTarget::Create, CreateRevision(lock.revision)));
        }
        compares
    }
}

/// Runs `operation` if the condition holds. Otherwise returns an error that says why the condition
/// failed.
pub(crate) async fn txn(
    condition: &WriteCondition,
    operation: RequestOp,
    key: &Bytes,
    session: &Session,
) -> CliResult<TxnResponse> {
    // If the condition fails, these reads show why.
    let get = |key: &Bytes| {
        RequestOp::Range(RangeRequest { key: key.clone(), ..RangeRequest::default() })
    };
    let mut reads = vec![get(key)];
    if let Some(lock) = &condition.lock {
        reads.push(get(&lock.key));
    }

    let request =
        TxnRequest { compare: condition.compares(key), success: vec![operation], failure: reads };
    let response = session.client.txn(&request).await?;
    if response.succeeded {
        return Ok(response);
    }

    match &condition.lock {
        Some(lock) if lock.is_lost(response.responses.get(1)) => Err(CliError::other(format!(
            "nothing was changed: the lock {} was lost. Another client may hold it now",
            go::quote(&lock.key)
        ))
        .with_code(ErrorCode::LockLost)),
        _ => Err(condition_error(key, &response)),
    }
}

fn condition_error(key: &Bytes, response: &TxnResponse) -> CliError {
    let found = match response.responses.first() {
        Some(ResponseOp::Range(range)) => range.kvs.first(),
        _ => None,
    };

    let key = go::quote(key);
    CliError::other(match found {
        None => format!("nothing was changed: there is no key {key}"),
        Some(kv) => {
            let value = describe_value(kv);
            let revision = kv.mod_revision;
            format!("nothing was changed: {key} has {value}, written at revision {revision}")
        }
    })
    .with_code(ErrorCode::ConditionFailed)
}

fn describe_value(kv: &KeyValue) -> String {
    match kv.value.len() {
        0..=100 => format!("the value {}", go::quote(&kv.value)),
        bytes => format!("a value of {bytes} bytes"),
    }
}
