//! Lets a put to an output's `set` key command the safe level while the store is full.
//!
//! The *safe level* is the output's `failsafe` level, or else off. A store that has reached its
//! quota rejects writes with `NoSpace`, but a user must still be able to switch a pump off. Such a
//! put is proposed again, and may then use the reserve: space that is kept for these writes.

use solder_base::types::{Command, Error, TxnOp, TxnRequest};
use solder_control::device::{Action, DeviceName, KeyPart};
use solder_node::member::Applied;

use crate::api::Api;

/// A write that does nothing but command one output.
struct CommandPut {
    device: DeviceName,
    action: Action,
    txn: TxnRequest,
}

/// Proposes a client's write. If a put has used the reserve, its result is that of a transaction,
/// not that of a put.
pub(crate) async fn propose(api: &Api, command: Command) -> Result<Applied, Error> {
    let put = CommandPut::recognize(&command);
    match (api.member.propose(command).await, put) {
        // Boxed, so that this rare case does not enlarge the future of every write.
        (Err(Error::NoSpace), Some(put)) => Box::pin(put.propose_from_reserve(api)).await,
        (result, _) => result,
    }
}

impl CommandPut {
    /// Returns `None` if `command` does anything other than command one output.
    fn recognize(command: &Command) -> Option<CommandPut> {
        // `key_rules::companion_op` may have added a put of the client's name.
        let (companion, put) = match command {
            Command::Put(put) => (None, put),
            Command::Txn(txn) if txn.compare.is_empty() => match &txn.success[..] {
                [TxnOp::Put(put)] => (None, put),
                [TxnOp::Put(companion), TxnOp::Put(put)] => (Some(companion), put),
                _ => return None,
            },
            _ => return None,
        };

        let (device, KeyPart::Set) = DeviceName::from_key(&put.key)? else { return None };
        if companion.is_some_and(|companion| companion.key != device.key(&KeyPart::Asked)) {
            return None;
        }
        let value = str::from_utf8(&put.value).ok()?;
        let action = Action::parse(value).ok()?;

        let success = match companion {
            Some(companion) => vec![TxnOp::Put(companion.clone()), TxnOp::Put(put.clone())],
            None => vec![TxnOp::Put(put.clone())],
        };
        Some(CommandPut { device, action, txn: TxnRequest { success, ..TxnRequest::default() } })
    }

    /// Fails with `NoSpace` again if this action may not use the reserve.
    async fn propose_from_reserve(self, api: &Api) -> Result<Applied, Error> {
        let devices = api.devices.as_ref().ok_or(Error::NoSpace)?;
        let purpose = devices.reserve_for(&self.device, self.action).await.ok_or(Error::NoSpace)?;
        api.member.propose_from_reserve(self.txn, purpose).await
    }
}
