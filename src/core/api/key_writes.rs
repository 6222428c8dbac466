//! The only way to propose a client's put or delete: from Put, Txn, locks and elections, `/kv` and
//! the web UI alike.
//!
//! [`Api::write`] derives the permissions from the command itself, so no handler can forget a rule
//! for the keys that it writes. Handlers still authorize their requests first, which also covers
//! what they read and the leases that they use.
//!
//! The compiler enforces this. Handlers reach the member through a [`ClientMember`], which proposes
//! only a [`CheckedWrite`], and only this module can create one.
//!
//! A write without device keys is proposed unchanged. Otherwise, at any depth of a transaction:
//!
//! - A limit with a lease is rejected.
//! - A put to the key with a device's state is rejected, because its board would revert it.
//! - A new rule for a board that has too many is rejected. See `rule_limit`.
//! - A command (a put to a device's key `set`) records its client. See `command_author`.
//! - A command for the safe level gets through although the store is full, or this board is cut
//!   off. See `devices::raw_commands`.

use futures_lite::future::or;
use solder_base::types::{
    Command, Error, KeyRange, Outcome, PutRequest, ReservePurpose, TxnOp, TxnOutcome, TxnRequest,
};
use solder_cluster::auth::MIRROR_PREFIX;
use solder_cluster::member::{Applied, Cluster, Member};
use solder_device_logic::{BoardList, DeviceName, KeyPart};
use solder_mvcc::store;

use super::auth::Caller;
use super::codec::{ApiError, ApiResult, Code};
pub(super) use super::devices::{execute_if_cut_off, withdraw_revoked_commands};
use super::{Api, calls, command_author, devices, key_rules};

/// A command that has passed the checks of [`Api::write`].
#[derive(Clone)]
pub(crate) struct CheckedWrite(Command);

/// The API's handle to the member. Its methods hide those of [`Member`] that propose any command.
#[derive(derive_more::Deref)]
pub(crate) struct ClientMember(Member);

impl ClientMember {
    pub(super) fn new(member: &Member) -> ClientMember {
        ClientMember(member.for_client())
    }

    pub(super) fn propose(
        &self,
        write: CheckedWrite,
    ) -> impl Future<Output = Result<Applied, Error>> {
        self.0.propose(write.0)
    }

    pub(super) async fn propose_from_reserve(
        &self,
        write: CheckedWrite,
        purpose: ReservePurpose,
    ) -> Result<Applied, Error> {
        self.0.propose_from_reserve(into_txn(write.0), purpose).await
    }
}

fn into_txn(command: Command) -> TxnRequest {
    match command {
        Command::Txn(txn) => txn,
        Command::Put(put) => TxnRequest { success: vec![TxnOp::Put(put)], ..TxnRequest::default() },
        _ => unreachable!("only puts and transactions command devices"),
    }
}

/// What a write does to devices.
#[derive(Default)]
pub(crate) struct DeviceWrites {
    /// The commands in all branches. Their meaning depends on the kind of device.
    pub(super) commands: Vec<(DeviceName, String)>,
    /// The store decides whether the commands apply, because of a comparison or a lease.
    pub(super) is_conditional: bool,
    /// The write does more than command devices and read single keys of devices.
    pub(super) has_other_effects: bool,
    has_leased_limit: bool,
    has_automation: bool,
    /// The devices to whose state it puts a value.
    states: Vec<DeviceName>,
    /// It includes the checkpoint of a mirror.
    is_from_mirror: bool,
}

impl DeviceWrites {
    pub(super) fn of_put(put: &PutRequest) -> DeviceWrites {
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
                self.commands.push((device, command));
                self.is_conditional |= is_leased;
            }
            // A client may name itself along with its command.
            Some((_, KeyPart::Asked)) if put.value.len() <= key_rules::COMMAND_BYTES_MAX => {}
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

impl Api {
    /// Authorizes, checks and proposes a client's write.
    pub(super) async fn write(&self, caller: &Caller, command: Command) -> ApiResult<Applied> {
        if !matches!(caller, Caller::Access(_)) {
            return self.check_and_propose(caller, command).await;
        }

        // A write can wait for its turn, for example if it is large, and must not outlast its
        // token. The store itself rejects the write of a user whose roles have changed.
        let revoked = async {
            self.wait_for_revocation(caller).await;
            let is_presented = true;
            Err(ApiError::no_credential(is_presented))
        };
        Box::pin(or(self.check_and_propose(caller, command), revoked)).await
    }

    async fn check_and_propose(&self, caller: &Caller, command: Command) -> ApiResult<Applied> {
        self.authorize_with(caller, || key_rules::command_needs(&command)).await?;
        let writes = DeviceWrites::of(&command);

        // The limit would disappear with the lease, and the output would come on. The state machine
        // must not make this check, because older members apply such a write.
        if writes.has_leased_limit {
            let reason = "a limit cannot have a lease, because it must not expire. Write the key \
                          without a lease or TTL";
            return Err(ApiError::new(Code::InvalidArgument, reason));
        }

        // The rare cases are boxed, so that they do not enlarge the future of every write.
        // A mirror from a cluster with the same names must still copy its other keys.
        if !writes.states.is_empty() && !writes.is_from_mirror {
            Box::pin(self.reject_reported_states(&writes.states)).await?;
        }
        let _permit = if writes.has_automation {
            self.check_command(&command)?;
            Box::pin(self.rule_limit.admit(&self.member, &command)).await?
        } else {
            None
        };

        if writes.commands.is_empty() {
            return self.propose(command).await;
        }
        Box::pin(self.write_commands(caller, command, &writes)).await
    }

    /// Fails if a member reports one of these devices. Other programs may keep their own keys under
    /// `devices/`, as they can in etcd.
    async fn reject_reported_states(&self, devices: &[DeviceName]) -> ApiResult {
        let members = Cluster::new(&self.member).named_members();
        for device in devices.iter().filter(|it| members.values().any(|name| *name == it.board)) {
            let (rows, _) =
                self.member.read_local(KeyRange::single(BoardList::key(&device.board))).await?;
            let list = rows.first().and_then(|row| BoardList::parse(&row.value));
            let listed = list.filter(|list| !list.member.is_empty()).and_then(|list| list.devices);

            if listed.is_some_and(|listed| listed.contains_key(&device.name)) {
                let reason = format!(
                    "devices/{device} is the state that its board reports. To send a command, write \
                     to devices/{device}/set, or run `solder gpio set`"
                );
                return Err(ApiError::new(Code::InvalidArgument, reason));
            }
        }
        Ok(())
    }

    /// Like [`Api::write`], for a transaction.
    pub(super) async fn write_txn(
        &self,
        caller: &Caller,
        txn: TxnRequest,
    ) -> ApiResult<TxnOutcome> {
        match self.write(caller, Command::Txn(txn)).await?.outcome {
            Outcome::Txn(txn) => Ok(txn),
            outcome => panic!("unexpected result of a txn: {outcome:?}"),
        }
    }

    /// A put is proposed as a transaction, and so has the outcome of a transaction.
    async fn write_commands(
        &self,
        caller: &Caller,
        command: Command,
        writes: &DeviceWrites,
    ) -> ApiResult<Applied> {
        self.check_command(&command)?;
        let txn = into_txn(command);

        let named = match caller {
            Caller::Trusted | Caller::Unauthenticated(_) => None,
            _ => command_author::add(&txn, &key_rules::client_name(self, caller, "")),
        };
        let Some(named) = named else {
            // A command without its author would outlive the revocation of the token.
            if matches!(caller, Caller::Access(grant) if !grant.rights.is_unrestricted()) {
                let reason = "the transaction has too many operations, because each device \
                              command counts twice for this access token. Split it";
                return Err(ApiError::new(Code::InvalidArgument, reason));
            }
            return self.propose_commands(caller, txn, writes).await;
        };

        let mut applied = self.propose_commands(caller, named, writes).await?;
        if let Outcome::Txn(outcome) = &mut applied.outcome {
            command_author::remove_outcomes(&txn, outcome.succeeded, &mut outcome.parts);
        }
        Ok(applied)
    }

    async fn propose_commands(
        &self,
        caller: &Caller,
        txn: TxnRequest,
        writes: &DeviceWrites,
    ) -> ApiResult<Applied> {
        let command = Command::Txn(txn);
        match &self.devices {
            Some(view) => {
                devices::propose_commands(self, view, caller, CheckedWrite(command), writes).await
            }
            None => self.propose(command).await,
        }
    }

    async fn propose(&self, command: Command) -> ApiResult<Applied> {
        self.check_command(&command)?;
        self.member.propose(CheckedWrite(command)).await.map_err(ApiError::from_write)
    }

    fn check_command(&self, command: &Command) -> ApiResult {
        store::check(command)?;
        Ok(calls::check_size(command, self.options.request_bytes_max)?)
    }
}
