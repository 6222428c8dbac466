//! Names the client that commanded a device, for messages such as "off since 07:30, by access phone".

use solder_base::types::{PutRequest, TxnOp};
use solder_control::device::{DeviceName, Part, txn};

use super::Caller;
use crate::api::Api;

/// Returns the client's display name. `open` is the name for a client without a credential.
pub(in crate::api) fn client_name(api: &Api, caller: &Caller, open: &str) -> String {
    match caller {
        Caller::Open | Caller::Stranger(_) => format!("{open} on {}", api.member.name()),
        Caller::Access(granted) => format!("access {}", granted.credential.access()),
        Caller::User(user) => format!("user {}", user.login.user),
    }
}

/// Returns the operation that records which client commands a device. It belongs in the transaction that writes the
/// `set` key. Returns `None` if `put` is not a device command, or if the client is anonymous.
pub(in crate::api) fn named_client(api: &Api, caller: &Caller, put: &PutRequest) -> Option<TxnOp> {
    if matches!(caller, Caller::Open | Caller::Stranger(_)) {
        return None;
    }
    let (device, part) = DeviceName::of_key(&put.key)?;
    (part == Part::Set).then(|| txn::put(device.key(&Part::Asked), &*client_name(api, caller, ""), put.lease))
}
