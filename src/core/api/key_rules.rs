//! Lets an extension give the keys under one prefix a meaning. The authorization code and
//! `key_writes` treat all other keys alike, and run none of the extension's code for them.
//!
//! A *limited client* is an access token that may not write all keys, or a user without the root
//! role.

use std::rc::Rc;

use futures_lite::future::ready;
use solder_auth::{Need, Rights, TokenGrant};
use solder_base::signal::Boxed;
use solder_base::types::{Bytes, Command, Error, KeyRange, NodeId, PutRequest, TxnOp, TxnRequest};
use solder_client::rpc::WireEnds;
use solder_engine::Applied;
use solder_http::Exchange;

use crate::auth::{Caller, Needs};
use crate::codec::{ApiResult, HandlerResult};
use crate::{Api, CheckedWrite};

/// The rules for the keys under [`KeyRules::prefix`].
pub trait KeyRules {
    fn prefix(&self) -> &'static str;

    /// Returns what a put of one of the keys needs. The first need is for the key itself.
    fn put_needs(&self, key: &[u8], _value: &[u8]) -> Needs {
        Needs::put(key)
    }

    /// Returns the key that a limited client must be allowed to write, in order to use a lease that
    /// holds `key`.
    fn governing_key(&self, key: Bytes) -> Bytes {
        key
    }

    /// Returns the board whose current state is in this key. The value is out of date while that
    /// board is offline.
    fn reporter_of(&self, _key: &[u8]) -> Option<String> {
        None
    }

    /// Tells whether `check_reserved` rejects every write to this key.
    fn is_reserved(&self, key: &KeyRange) -> bool;

    /// Fails if `need` changes keys that no limited client may change, whatever its permissions
    /// are. `client` names the client for the message.
    fn check_reserved<'a>(
        &self,
        api: &'a Api,
        client: &'a str,
        need: &'a Need,
    ) -> Boxed<'a, ApiResult>;

    /// Fails if a limited token may not have these needs, although its rights cover them.
    fn check_token<'a>(
        &self,
        _: &'a Api,
        _: &'a TokenGrant,
        _: &'a [Need],
    ) -> Boxed<'a, ApiResult> {
        Box::pin(ready(Ok(())))
    }

    /// Fails if a token with the right to switch devices may not have these needs.
    fn check_switching<'a>(
        &self,
        api: &'a Api,
        token: &'a str,
        rights: &'a Rights,
        needs: &'a [Need],
    ) -> Boxed<'a, ApiResult>;

    /// Checks and proposes an authorized write that puts one of the keys.
    fn write<'a>(
        &'a self,
        api: &'a Api,
        caller: &'a Caller,
        write: CheckedWrite,
    ) -> Boxed<'a, ApiResult<Applied>>;

    /// May execute an authorized put to `/kv` instead of storing it, because this board is cut off.
    /// Returns whether it has.
    fn execute_if_cut_off<'a>(
        &self,
        _: &'a Api,
        _: &'a Caller,
        _: &'a PutRequest,
        _: &'a Exchange<'_>,
    ) -> Boxed<'a, HandlerResult<bool>> {
        Box::pin(ready(Ok(false)))
    }

    /// Runs before an access token is created. An error prevents that.
    fn prepare_token<'a>(
        &self,
        api: &'a Api,
        name: &'a str,
        rights: &'a Rights,
    ) -> Boxed<'a, ApiResult>;

    /// Runs before a client removes a member. It cannot prevent that.
    fn prepare_removal<'a>(&self, _: &'a Api, _: NodeId) -> Boxed<'a, ()> {
        Box::pin(ready(()))
    }

    /// Withdraws what ends with the access tokens that are no longer valid.
    fn withdraw_revoked<'a>(&self, _: &'a Api) -> Boxed<'a, Result<(), Error>> {
        Box::pin(ready(Ok(())))
    }

    /// Lists the keys in `range` that keep acting after the token that wrote them is revoked.
    fn automations_in<'a>(
        &self,
        api: &'a Api,
        range: KeyRange,
    ) -> Boxed<'a, ApiResult<Vec<(Bytes, WireEnds)>>>;
}

/// Selects the requests to which the program's [`KeyRules`] apply.
#[derive(Default)]
pub(crate) struct GuardedKeys {
    prefix: &'static [u8],
    rules: Option<Rc<dyn KeyRules>>,
}

impl GuardedKeys {
    pub(crate) fn new(rules: Rc<dyn KeyRules>) -> GuardedKeys {
        GuardedKeys { prefix: rules.prefix().as_bytes(), rules: Some(rules) }
    }

    pub(crate) fn rules(&self) -> Option<&dyn KeyRules> {
        self.rules.as_deref()
    }

    pub(crate) fn rules_for_key(&self, key: &[u8]) -> Option<&dyn KeyRules> {
        self.rules().filter(|_| key.starts_with(self.prefix))
    }

    /// Returns the rules and their part of `range`, if it has one.
    pub(crate) fn rules_for_range(&self, range: &KeyRange) -> Option<(&dyn KeyRules, KeyRange)> {
        Some((self.rules()?, KeyRange::prefix(self.prefix).intersection(range)?))
    }

    /// Returns the rules if the command puts one of their keys, at any depth of a transaction.
    pub(crate) fn rules_for_write(&self, command: &Command) -> Option<&dyn KeyRules> {
        match command {
            Command::Put(put) => self.rules_for_key(&put.key),
            Command::Txn(txn) => self.rules_for_txn(txn),
            _ => None,
        }
    }

    fn rules_for_txn(&self, txn: &TxnRequest) -> Option<&dyn KeyRules> {
        txn.success.iter().chain(&txn.failure).find_map(|op| match op {
            TxnOp::Put(put) => self.rules_for_key(&put.key),
            TxnOp::Txn(nested) => self.rules_for_txn(nested),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => None,
        })
    }

    pub(crate) fn put_needs(&self, key: &[u8], value: &[u8]) -> Needs {
        match self.rules_for_key(key) {
            Some(rules) => rules.put_needs(key, value),
            None => Needs::put(key),
        }
    }

    /// Returns the permission for the key itself, which can be checked before the value is known.
    pub(crate) fn write_need(&self, key: &[u8]) -> Need {
        self.put_needs(key, b"").needs.swap_remove(0)
    }

    /// Returns what a command needs for the keys that it changes.
    pub(crate) fn command_needs(&self, command: &Command) -> Needs {
        match command {
            Command::Put(put) => self.put_needs(&put.key, &put.value),
            Command::DeleteRange(delete) => Needs::of(Need::Delete(delete.range.clone())),
            Command::Txn(txn) => self.txn_needs(txn),
            _ => Needs::manage(),
        }
    }

    fn txn_needs(&self, txn: &TxnRequest) -> Needs {
        let mut needs = Needs::of(Need::Authenticated);
        for op in txn.success.iter().chain(&txn.failure) {
            needs = match op {
                TxnOp::Put(put) => needs.merge(self.put_needs(&put.key, &put.value)),
                TxnOp::DeleteRange(delete) => needs.and(Need::Delete(delete.range.clone())),
                TxnOp::Txn(nested) => needs.merge(self.txn_needs(nested)),
                TxnOp::Range(_) => needs,
            };
        }
        needs
    }
}

impl Api {
    /// Rejects a limited client's changes to reserved keys.
    pub(crate) async fn check_reserved(&self, client: &str, needs: &[Need]) -> ApiResult {
        for need in needs {
            if let Need::Write(range) | Need::Delete(range) = need
                && let Some((rules, _)) = self.guarded_keys.rules_for_range(range)
            {
                rules.check_reserved(self, client, need).await?;
            }
        }
        Ok(())
    }

    /// See [`KeyRules::withdraw_revoked`].
    pub(crate) async fn withdraw_revoked(&self) -> Result<(), Error> {
        match self.guarded_keys.rules() {
            Some(rules) => rules.withdraw_revoked(self).await,
            None => Ok(()),
        }
    }
}
