//! Reads and edits one key of an output: an automation, the limit or the `combine` mode.
//!
//! An edit succeeds only if the key is unchanged since it was read, so two users cannot overwrite
//! each other's conditions. An edit that changes nothing writes nothing.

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
        let missing = || CliError::other(self.describe_absence()).with_code(ErrorCode::NotFound);
        self.value.as_deref().ok_or_else(missing)
    }

    pub(super) fn describe_absence(&self) -> String {
        let output = &self.output;
        match &self.part {
            KeyPart::Wire(input) => format!("{input} is not wired to {output}"),
            KeyPart::Rule(name) => format!("{output} has no rule {name}"),
            KeyPart::Limit => format!("{output} has no limit"),
            KeyPart::Combine => format!("{output} has no combine mode"),
            _ => format!("{output} has no schedule"),
        }
    }

    /// Stores `value`, or deletes the key if it is `None`. Returns whether that was a change.
    pub(super) async fn set(&self, value: Option<&str>, session: &Session) -> CliResult<bool> {
        self.set_with(Vec::new(), value, session).await
    }

    /// Like `set`, but first runs `ops` in the same transaction.
    pub(super) async fn set_with(
        &self,
        ops: Vec<RequestOp>,
        value: Option<&str>,
        session: &Session,
    ) -> CliResult<bool> {
        self.try_set_with(ops, value, session).await?.ok_or_else(conflict)
    }

    /// Like `set_with`, but returns `None` if another client has changed the key since `read`.
    pub(super) async fn try_set_with(
        &self,
        mut ops: Vec<RequestOp>,
        value: Option<&str>,
        session: &Session,
    ) -> CliResult<Option<bool>> {
        let is_stored = self.value.as_deref() == value;
        let changed = !is_stored || !ops.is_empty();
        ops.push(match value {
            // Without a leader, `read` returns a stale value. This read needs a quorum.
            _ if is_stored => RequestOp::Range(store::keys_at(KeyRange::single(self.key()), 0)),
            Some(value) => store::put(self.key(), value, 0),
            None => store::delete(self.key()),
        });

        let request = TxnRequest {
            compare: vec![store::mod_revision_is(&self.key(), self.mod_revision)],
            success: ops,
            failure: Vec::new(),
        };
        Ok(session.client.txn(&request).await?.succeeded.then_some(changed))
    }

    fn key(&self) -> Bytes {
        self.output.key(&self.part)
    }
}

pub(super) fn conflict() -> CliError {
    CliError::other("another client has just changed this automation. Check it, and try again")
        .with_code(ErrorCode::ConditionFailed)
}
