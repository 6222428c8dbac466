//! Reads and edits one key of an output: an automation, the limit or the `combine` mode.
//!
//! An edit succeeds only if the key is unchanged since it was read, so two users cannot overwrite
//! each other's conditions.

use solder_base::types::{Bytes, KeyRange};
use solder_client::rpc::{RequestOp, TxnRequest};
use solder_device_logic::{DeviceName, KeyPart};

use crate::{CliError, CliResult, ErrorCode, Session, store};

pub(super) struct OutputKey {
    pub(super) output: DeviceName,
    /// Which of the output's keys this is.
    pub(super) part: KeyPart,
    /// The value that was read. `None` if the key did not exist.
    pub(super) value: Option<String>,
    /// 0 if the key did not exist. An edit then requires that it still does not exist.
    mod_revision: i64,
}

impl OutputKey {
    pub(super) async fn read(
        output: DeviceName,
        part: KeyPart,
        session: &Session,
    ) -> CliResult<OutputKey> {
        let range = KeyRange::single(output.key(&part));
        let found = session.range(range, "devices").await.map_err(CliError::of_read)?.kvs.pop();
        let value = found.as_ref().map(|found| String::from_utf8_lossy(&found.value).into_owned());
        let mod_revision = found.map_or(0, |found| found.mod_revision);
        Ok(OutputKey { output, part, value, mod_revision })
    }

    /// Returns the value that was read, or an error if the key did not exist.
    pub(super) fn require_value(&self) -> CliResult<&str> {
        let output = &self.output;
        self.value.as_deref().ok_or_else(|| {
            CliError::other(match &self.part {
                KeyPart::Wire(input) => format!("{input} is not wired to {output}"),
                KeyPart::Rule(name) => format!("{output} has no rule {name}"),
                KeyPart::Limit => format!("{output} has no limit"),
                KeyPart::Combine => format!("{output} has no combine mode"),
                _ => format!("{output} has no schedule"),
            })
            .with_code(ErrorCode::NotFound)
        })
    }

    pub(super) async fn put(&self, value: &str, session: &Session) -> CliResult {
        self.commit(vec![self.put_op(value)], session).await
    }

    pub(super) async fn delete(&self, session: &Session) -> CliResult {
        self.commit(vec![self.delete_op()?], session).await
    }

    /// Fails if the key did not exist.
    pub(super) fn delete_op(&self) -> CliResult<RequestOp> {
        self.require_value()?;
        Ok(store::delete(self.key()))
    }

    pub(super) fn put_op(&self, value: &str) -> RequestOp {
        store::put(self.key(), value, 0)
    }

    /// Runs `ops` in one transaction, unless this key has changed since `read`.
    pub(super) async fn commit(&self, ops: Vec<RequestOp>, session: &Session) -> CliResult {
        if self.try_commit(ops, session).await? { Ok(()) } else { Err(conflict()) }
    }

    /// Like `commit`, but returns `false` if the key has changed.
    pub(super) async fn try_commit(
        &self,
        ops: Vec<RequestOp>,
        session: &Session,
    ) -> CliResult<bool> {
        let request = TxnRequest {
            compare: vec![store::mod_revision_is(&self.key(), self.mod_revision)],
            success: ops,
            failure: Vec::new(),
        };
        Ok(session.client.txn(&request).await?.succeeded)
    }

    fn key(&self) -> Bytes {
        self.output.key(&self.part)
    }
}

pub(super) fn conflict() -> CliError {
    CliError::other("another client has just changed this automation. Check it, and try again")
        .with_code(ErrorCode::ConditionFailed)
}
