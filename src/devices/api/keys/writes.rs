//! Checks and proposes a client's write to the keys of devices. At any depth of a transaction:
//!
//! - A limit with a lease is rejected.
//! - A put to the key with a device's state is rejected, and so is an invalid command. See
//!   `mistakes`.
//! - The rules of a token for single devices get that token's lease. See `token_rules`.
//! - A new rule for a board that has too many is rejected. See `rule_limit`.
//! - A command (a put to a device's key `set`) records its client. See `command_author`.
//! - A command for the safe level gets through although the store is full, or this board is cut
//!   off. See `routes::raw_commands`.

use solder_api::auth::{Caller, Principal};
use solder_api::codec::{ApiError, ApiResult, Code};
use solder_api::{Api, CheckedWrite};
use solder_base::types::reserved::MIRROR_PREFIX;
use solder_base::types::{Command, KeyRange, Outcome, PutRequest, TxnOp, TxnRequest};
use solder_device_logic::{DeviceName, KeyPart};
use solder_engine::Applied;

use super::permissions::{COMMAND_BYTES_MAX, client_name};
use super::rule_limit::RuleLimit;
use super::{command_author, mistakes, token_rules};
#[cfg(feature = "gpio")]
use crate::api::routes::propose_commands;

/// What a write does to devices.
#[derive(Default)]
pub(crate) struct DeviceWrites {
    /// The commands in all branches. Their meaning depends on the kind of device.
    pub(crate) commands: Vec<(DeviceName, String)>,
    /// Those of `commands` that do not keep the key's value.
    new_commands: Vec<(DeviceName, String)>,
    /// The store decides whether the commands apply, because of a comparison or a lease.
    pub(crate) is_conditional: bool,
    /// The write does more than command devices and read single keys of devices.
    pub(crate) has_other_effects: bool,
    has_leased_limit: bool,
    has_automation: bool,
    /// The devices to whose state it puts a value.
    states: Vec<DeviceName>,
    /// It includes the checkpoint of a mirror.
    is_from_mirror: bool,
}

impl DeviceWrites {
    #[cfg(feature = "gpio")]
    pub(crate) fn of_put(put: &PutRequest) -> DeviceWrites {
        let mut writes = DeviceWrites::default();
        writes.add_put(put);
        writes
    }

    fn of(command: &Command) -> DeviceWrites {
        let mut writes = DeviceWrites::default();
        match command {
            Command::Put(put) => writes.add_put(put),
            Command::Txn(txn) => writes.add_txn(txn),
            _ => writes.has_other_effects = true,
        }
        writes
    }

    fn add_put(&mut self, put: &PutRequest) {
        self.is_from_mirror |= put.key.starts_with(MIRROR_PREFIX.as_bytes());

        let is_leased = !put.lease.is_none();
        match DeviceName::from_key(&put.key) {
            Some((device, KeyPart::Set)) => {
                let command = String::from_utf8_lossy(&put.value).into_owned();
                if !put.ignore_value {
                    self.new_commands.push((device.clone(), command.clone()));
                }
                self.commands.push((device, command));
                self.is_conditional |= is_leased;
            }
            // A client may name itself along with its command.
            Some((_, KeyPart::Asked)) if put.value.len() <= COMMAND_BYTES_MAX => {}
            Some((_, KeyPart::Limit)) if is_leased => self.has_leased_limit = true,
            Some((device, KeyPart::State)) => {
                self.states.push(device);
                self.has_other_effects = true;
            }
            Some((_, part)) if part.is_automation() => {
                self.has_automation = true;
                self.has_other_effects = true;
            }
            _ => self.has_other_effects = true,
        }
    }

    fn add_txn(&mut self, txn: &TxnRequest) {
        self.is_conditional |= !txn.compare.is_empty() || !txn.failure.is_empty();
        for compare in &txn.compare {
            self.add_read(&compare.range);
        }

        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Put(put) => self.add_put(put),
                TxnOp::Txn(nested) => self.add_txn(nested),
                TxnOp::Range(read) => self.add_read(&read.range),
                TxnOp::DeleteRange(_) => self.has_other_effects = true,
            }
        }
    }

    /// Other reads could cover hidden keys, which a write from the reserve does not filter out.
    fn add_read(&mut self, range: &KeyRange) {
        self.has_other_effects |= !range.is_single() || DeviceName::from_key(&range.key).is_none();
    }
}

pub(super) async fn check_and_propose(
    api: &Api,
    caller: &Caller,
    rule_limit: &RuleLimit,
    mut write: CheckedWrite,
) -> ApiResult<Applied> {
    let writes = DeviceWrites::of(&write);

    // The limit would disappear with the lease, and the output would come on. The state machine
    // must not make this check, because a committed write must have the same result everywhere.
    if writes.has_leased_limit {
        let reason = "a limit cannot have a lease, because it must not expire. Write the key \
                      without a lease or TTL";
        return Err(ApiError::new(Code::InvalidArgument, reason));
    }

    // A mirror from a cluster with the same names must still copy its other keys.
    if !writes.is_from_mirror {
        mistakes::reject_states(api, &writes.states).await?;
        mistakes::reject_invalid_commands(api, &writes.new_commands).await?;
    }
    let _permit = if writes.has_automation {
        api.check_command(&write)?;
        write = token_rules::attach(api, caller, write).await?;
        rule_limit.admit(&api.member, &write).await?
    } else {
        None
    };

    if writes.commands.is_empty() {
        return api.propose(write).await;
    }
    write_commands(api, caller, write, &writes).await
}

/// A put is proposed as a transaction, and so has the outcome of a transaction.
async fn write_commands(
    api: &Api,
    caller: &Caller,
    write: CheckedWrite,
    writes: &DeviceWrites,
) -> ApiResult<Applied> {
    api.check_command(&write)?;
    let txn = write.to_txn();

    let named = match caller.principal {
        Principal::Board | Principal::Trusted | Principal::Unauthenticated(_) => None,
        Principal::AccessToken(_) | Principal::User(_) => {
            command_author::add(&txn, &client_name(api, caller, ""))
        }
    };
    let Some(named) = named else {
        // A command without its author would outlive the revocation of the token.
        if caller.access_token().is_some_and(|grant| !grant.rights.is_unrestricted()) {
            let reason = "the transaction has too many operations, because each device command \
                          counts twice for this access token. Split it";
            return Err(ApiError::new(Code::InvalidArgument, reason));
        }
        return propose_commands(api, caller, write.replace(txn), writes).await;
    };

    let mut applied = propose_commands(api, caller, write.replace(named), writes).await?;
    if let Outcome::Txn(outcome) = &mut applied.outcome {
        command_author::remove_outcomes(&txn, outcome.succeeded, &mut outcome.parts);
    }
    Ok(applied)
}

/// A board without devices only stores the commands.
#[cfg(not(feature = "gpio"))]
async fn propose_commands(
    api: &Api,
    _: &Caller,
    write: CheckedWrite,
    _: &DeviceWrites,
) -> ApiResult<Applied> {
    api.propose(write).await
}
