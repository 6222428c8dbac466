//! Makes the rules of a token for single devices end with that token. Wires and schedules count as
//! rules.
//!
//! Each such rule is on the [token's lease](lease_of_token), which is revoked when the token ends.
//! Any other client makes the rule permanent by writing it without that lease.
//!
//! The token may not change the rules of other clients, or how they combine, because its end could
//! not undo that.

use solder_api::auth::{Caller, describe_range};
use solder_api::codec::text::bad_request;
use solder_api::codec::{ApiError, ApiResult};
use solder_api::{Api, CheckedWrite};
use solder_auth::{Need, TokenGrant};
use solder_base::types::{
    AuthError, Error, KeyRange, LeaseId, PutRequest, Revision, TxnOp, TxnRequest, limits,
};
use solder_device_logic::{
    Automation, DEVICES, DeviceName, Form, IfUnknown, KeyPart, Trigger, lease_of_token,
};

use super::lookup::DeviceLookup;

/// Fails if a token for single devices would change a `combine` mode, or a rule that is not its own.
pub(super) async fn check_needs(api: &Api, grant: &TokenGrant, needs: &[Need]) -> ApiResult {
    let mut ranges = Vec::new();
    for need in needs {
        if let Need::Write(range) | Need::Delete(range) = need
            && (!range.is_single() || is_rule_or_mode(&range.key))
        {
            ranges.push(range);
        }
    }
    if ranges.is_empty() || !grant.rights.is_for_single_devices() {
        return Ok(());
    }

    let lease = lease_of(api, grant)?;
    for range in ranges {
        if let Some(key) = find_foreign_key(api, range, lease).await? {
            return Err(ApiError::from(AuthError::Denied).because(format!(
                "access token {} is for single devices, so it may change only the rules that it \
                 has written, and not {}. Use a token for the whole board",
                grant.credential.token_name(),
                describe_range(&key)
            )));
        }
    }
    Ok(())
}

/// Returns a key in `range` that the token with this lease may not change.
async fn find_foreign_key(
    api: &Api,
    range: &KeyRange,
    lease: LeaseId,
) -> ApiResult<Option<KeyRange>> {
    if range.is_single() && matches!(DeviceName::from_key(&range.key), Some((_, KeyPart::Combine)))
    {
        return Ok(Some(range.clone()));
    }
    let Some(range) = range.intersection(&KeyRange::prefix(DEVICES.as_bytes())) else {
        return Ok(None);
    };

    api.member.read_barrier().await?;
    let (rows, _) = api.member.read_matching(range, Revision(0), is_rule_or_mode).await?;
    Ok(rows.into_iter().find(|row| row.lease != lease).map(|row| KeyRange::single(row.key)))
}

fn is_rule_or_mode(key: &[u8]) -> bool {
    DeviceName::from_key(key)
        .is_some_and(|(_, part)| part.is_automation() || part == KeyPart::Combine)
}

fn lease_of(api: &Api, grant: &TokenGrant) -> ApiResult<LeaseId> {
    let tokens = api.member.auth().single_device_tokens();
    let hash = tokens.get(grant.credential.token_name()).ok_or(AuthError::Denied)?;
    Ok(lease_of_token(hash))
}

/// Puts the rules in `write` on the caller's lease, if the caller is a token for single devices.
pub(super) async fn attach(
    api: &Api,
    caller: &Caller,
    write: CheckedWrite,
) -> ApiResult<CheckedWrite> {
    let grant = caller.access_token().filter(|grant| grant.rights.is_for_single_devices());
    let Some(grant) = grant else { return Ok(write) };

    let lease = lease_of(api, grant)?;
    let mut txn = write.to_txn();
    let mut devices = DeviceLookup::default();
    for (output, part, put) in rule_puts(&mut txn) {
        set_lease(put, lease)?;
        if !devices.find(api, &output).await.is_some_and(|output| output.momentary) {
            make_wire_end_off(put, &part)?;
        }
    }

    match api.member.leases().grant(lease, limits::LEASE_TTL_MAX_S).await {
        Ok(_) | Err(Error::LeaseExists) => Ok(write.replace(txn)),
        Err(error) => Err(error.into()),
    }
}

/// Returns the puts of rules at any depth, each with the rule's output and key.
fn rule_puts(txn: &mut TxnRequest) -> Vec<(DeviceName, KeyPart, &mut PutRequest)> {
    let mut puts = Vec::new();
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            TxnOp::Put(put) => {
                let key = DeviceName::from_key(&put.key).filter(|(_, part)| part.is_automation());
                puts.extend(key.map(|(output, part)| (output, part, put)));
            }
            TxnOp::Txn(nested) => puts.extend(rule_puts(nested)),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
        }
    }
    puts
}

fn set_lease(put: &mut PutRequest, lease: LeaseId) -> ApiResult {
    if !put.lease.is_none() && put.lease != lease {
        return Err(bad_request(
            "a rule of a token for single devices ends with that token, so it cannot have another \
             lease. Write the key without a lease or TTL",
        ));
    }
    put.lease = lease;
    put.ignore_lease = false;
    Ok(())
}

/// Gives a follow wire `if-unknown off`. Any other follow wire can leave its output on when it ends.
fn make_wire_end_off(put: &mut PutRequest, part: &KeyPart) -> ApiResult {
    if let Ok(mut automation) = Automation::parse(part, &String::from_utf8_lossy(&put.value))
        && let Form::Wire(wire) = &mut automation.form
        && wire.trigger == Trigger::Follow
        && wire.if_unknown != Some(IfUnknown::Off)
    {
        if wire.if_unknown.replace(IfUnknown::Off).is_some() {
            return Err(bad_request(
                "a wire of a token for single devices must go off when that token ends. Leave out \
                 if-unknown",
            ));
        }
        put.value = automation.to_string().into_bytes().into();
    }
    Ok(())
}
