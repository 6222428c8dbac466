//! Reads one key of an output, and sends the [`Plan`] for an edit of that key.

use solder_base::types::{self, CompareValue, KeyRange, LeaseId, Revision, TxnOp};
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult, ErrorCode, store};
use solder_client::internal::equal;
use solder_client::rpc::{
    Compare, CompareOperand, CompareTarget, PutRequest, RequestOp, TxnRequest,
};
use solder_device_logic::{
    AutomationError, DeviceName, Edit, EditError, KeyPart, OutputKey, Overview, Plan, WiringError,
};

use super::{corrections, legacy, rejected};

pub(super) async fn read(
    output: DeviceName,
    part: KeyPart,
    session: &Session,
) -> CliResult<OutputKey> {
    let range = KeyRange::single(output.key(&part));
    let found = session.range(range, "devices").await.map_err(CliError::of_read)?.kvs.pop();

    let value = found.as_ref().map(|found| String::from_utf8_lossy(&found.value).into_owned());
    let (mod_revision, lease) = found.map_or((0, 0), |found| (found.mod_revision, found.lease));
    Ok(OutputKey {
        output,
        part,
        value,
        mod_revision: Revision(mod_revision),
        lease: LeaseId(lease),
    })
}

/// Returns the value that was read, or an error if the key did not exist.
pub(super) fn require_value(key: &OutputKey) -> CliResult<&str> {
    let missing = || CliError::other(describe_absence(key)).with_code(ErrorCode::NotFound);
    key.value.as_deref().ok_or_else(missing)
}

pub(super) fn describe_absence(key: &OutputKey) -> String {
    let output = &key.output;
    match &key.part {
        KeyPart::Wire(input) => format!("{input} is not wired to {output}"),
        KeyPart::Rule(name) => format!("{output} has no rule {name}"),
        KeyPart::Limit => format!("{output} has no limit"),
        KeyPart::Combine => format!("{output} has no combine mode"),
        _ => format!("{output} has no schedule"),
    }
}

/// Plans to store `value`, or to delete the key if it is `None`. An error suggests commands.
pub(super) fn plan(key: &OutputKey, value: Option<&str>, overview: &Overview) -> CliResult<Plan> {
    overview.plan(key, value.map_or(Edit::Remove, Edit::Put)).map_err(|error| match &error {
        // The command adds to the stored conditions, so its own may be few enough.
        EditError::Syntax(AutomationError::TooManyConditions) if key.part == KeyPart::Limit => {
            rejected(WiringError::TooManyConditions)
        }
        EditError::Syntax(_) | EditError::Mode | EditError::ModeInUse(_) => CliError::usage(&error),
        EditError::Wiring(error @ WiringError::DependsOnMode { .. }) => {
            let state = overview.devices.get(&key.output.to_string());
            let advice = state.map(|state| legacy::replacement_advice(&key.output, state));
            let advice = advice.unwrap_or_default();
            rejected(error.clone()).map_message(|message| format!("{message}.\n{advice}"))
        }
        EditError::Wiring(error) => rejected(error.clone()),
        EditError::Suspect { suspicion, .. } => {
            let commands =
                corrections::suggest(key, value.unwrap_or_default(), suspicion, overview);
            let message = match commands {
                Some(commands) => format!("{error}.\n{commands}"),
                None => error.to_string(),
            };
            CliError::other(message).with_code(ErrorCode::Rejected)
        }
    })
}

/// Returns whether the plan has changed anything.
pub(super) async fn commit(plan: &Plan, session: &Session) -> CliResult<bool> {
    try_commit(plan, session).await?.ok_or_else(conflict)
}

/// Like `commit`, but returns `None` if another client has changed what the plan relies on.
pub(super) async fn try_commit(plan: &Plan, session: &Session) -> CliResult<Option<bool>> {
    let txn = plan.txn();
    let request = TxnRequest {
        compare: txn.compare.into_iter().map(encode_equality).collect(),
        success: txn.success.into_iter().map(encode_op).collect(),
        failure: Vec::new(),
    };
    Ok(session.client.txn(&request).await?.succeeded.then_some(plan.is_change()))
}

fn encode_equality(types::Compare { range, value, .. }: types::Compare) -> Compare {
    let compare = match value {
        CompareValue::Mod(revision) => store::mod_revision_is(&range.key, revision.0),
        CompareValue::Value(value) => {
            equal(&range.key, CompareTarget::Value, CompareOperand::Value(value))
        }
        _ => unreachable!("a plan compares only revisions and values"),
    };
    Compare { range_end: range.range_end, ..compare }
}

fn encode_op(op: TxnOp) -> RequestOp {
    match op {
        TxnOp::Put(put) => RequestOp::Put(PutRequest {
            lease: put.lease.0,
            ignore_lease: put.ignore_lease,
            ..store::put_request(put.key, put.value)
        }),
        TxnOp::DeleteRange(delete) => store::delete(delete.range.key),
        TxnOp::Range(read) => RequestOp::Range(store::keys_at(read.range, 0)),
        TxnOp::Txn(_) => unreachable!("a plan has no nested transaction"),
    }
}

/// Points out a problem that has not prevented the edit.
pub(super) fn warn_if_suspect(key: &OutputKey, plan: &Plan) {
    if let Some(suspicion) = &plan.suspicion {
        errln!("Warning: {}.", suspicion.explain(&key.part));
    }
}

pub(super) fn conflict() -> CliError {
    CliError::other("another client has just changed this automation. Check it, and try again")
        .with_code(ErrorCode::ConditionFailed)
}
