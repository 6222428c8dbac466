//! The names of clients, as devices tell them: "off since 07:30, by access phone".

use super::Caller;
use crate::{
    api::Api,
    device::{DeviceName, Part, txn},
    types::{PutRequest, TxnOp},
};

/// `open`: what a client without a credential is called.
pub(in crate::api) fn client_name(api: &Api, caller: &Caller, open: &str) -> String {
    match caller {
        Caller::Open | Caller::Stranger(_) => format!("{open} on {}", api.member.name()),
        Caller::Access(granted) => format!("access {}", granted.credential.access()),
        Caller::User(user) => format!("user {}", user.login.user),
    }
}

/// Tells a device which client commands it, in the transaction that writes `set`. `None`: the key commands no device, or the client has no
/// name.
pub(in crate::api) fn named_client(api: &Api, caller: &Caller, put: &PutRequest) -> Option<TxnOp> {
    if matches!(caller, Caller::Open | Caller::Stranger(_)) {
        return None;
    }
    let (device, part) = DeviceName::of_key(&put.key)?;
    (part == Part::Set).then(|| txn::put(device.key(&Part::Asked), &*client_name(api, caller, ""), put.lease))
}
