//! What the cluster does not know yet of the devices of this board, as transactions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Board, START};
use crate::{
    device::{BoardList, DEVICES, Hold, Part, Report, Share},
    devices::{
        own_device::Goal,
        writing::{delete, if_unchanged, put},
    },
    types::{KeyRange, LeaseId, Revision, TxnOp, TxnRequest},
};

/// The most devices in one report: a transaction is limited.
const DEVICES_MAX: usize = 20;

/// A transaction for the cluster, and the devices that it reports.
pub(in crate::devices) struct Outgoing {
    pub(in crate::devices) request: TxnRequest,
    pub(in crate::devices) names: Vec<String>,
    pub(in crate::devices) bytes: usize,
}

impl Board {
    /// The value of `devices/<board>`.
    fn list(&self) -> Vec<u8> {
        let devices = self.devices.iter().filter(|(_, device)| !device.known.line.is_empty());
        let devices = devices.map(|(name, device)| (name.clone(), device.listed())).collect();
        let list = BoardList { devices: Some(devices), ..self.list.clone() };
        serde_json::to_vec(&list).expect("texts and numbers")
    }

    /// An output is not reported before this time, unless `release_report` comes first: its program still runs.
    pub(in crate::devices) fn hold_report(&mut self, name: &str, until: Duration) {
        self.quiet.insert(name.to_owned(), until);
        self.busy.insert(name.to_owned());
    }

    pub(in crate::devices) fn release_report(&mut self, name: &str) {
        self.quiet.remove(name);
        self.busy.remove(name);
    }

    pub(super) fn quiet_from(&self, name: &str) -> Duration {
        self.quiet.get(name).copied().unwrap_or_default()
    }

    /// A command is shared while its program runs, so that it does not end with its time limit.
    fn is_share_held(&self, name: &str) -> bool {
        self.quiet.contains_key(name) && !self.busy.contains(name)
    }

    /// What the board wanted before must not replace a command that may still count.
    fn is_unconfirmed(&self, name: &str) -> bool {
        self.unconfirmed.contains_key(&self.key(name, Part::Set))
    }

    /// When there is something to report. `None`: the cluster knows everything.
    pub(in crate::devices) fn untold(&self) -> Option<Duration> {
        let names = self.untold.iter().map(|name| self.quiet_from(name));
        let unshared = self.outputs.unshared().filter(|name| !self.is_unconfirmed(name));
        let shares = unshared
            .map(|name| if self.is_share_held(name) { self.quiet_from(name) } else { Duration::ZERO });
        let is_list_old = self.known_list.as_ref() != Some(&self.list()) || !self.leftovers.is_empty();
        names.chain(shares).chain(is_list_old.then_some(Duration::ZERO)).min()
    }

    /// A report has failed.
    pub(in crate::devices) fn tell_again(&mut self, names: impl IntoIterator<Item = String>) {
        self.untold.extend(names);
        self.known_list = None;
    }

    /// After the lease has ended, the cluster knows no device any more.
    pub(in crate::devices) fn tell_all(&mut self) {
        self.untold.extend(self.devices.keys().cloned());
        self.is_changed = true;
    }

    /// Everything that the cluster does not know yet, as far as it fits. Send it with the majority alone.
    pub(in crate::devices) fn report(&mut self, now: Duration, lease: LeaseId) -> Option<Outgoing> {
        self.quiet.retain(|_, from| *from > now);
        (self.lease, self.is_awaited) = (lease, false);
        let unshared =
            self.outputs.unshared().filter(|name| !self.is_share_held(name) && !self.is_unconfirmed(name));
        let shared: BTreeSet<String> = unshared.take(DEVICES_MAX).map(str::to_owned).collect();
        let shares = self.outputs.share(|name| shared.contains(name));
        let mut success: Vec<TxnOp> =
            shares.into_iter().map(|(name, share)| self.share(&name, share)).collect();
        let names = self.untold.iter().filter(|name| !self.quiet.contains_key(*name));
        let names: Vec<String> = names.take(DEVICES_MAX).cloned().collect();
        for name in &names {
            self.untold.remove(name);
            success.extend(self.acknowledge(name));
            let Some(report) = self.report_of(now, name) else { continue };
            let text = serde_json::to_vec(&report).expect("texts and numbers");
            success.push(put(self.key(name, Part::State), report.state.into_bytes(), lease));
            success.push(put(self.key(name, Part::Info), text, lease));
        }
        let list = self.list();
        if self.known_list.as_ref() != Some(&list) {
            let key = format!("{DEVICES}{}", self.name).into_bytes();
            success.push(put(key.into(), list.clone(), LeaseId::NONE));
            self.known_list = Some(list);
        }
        success.extend(self.leftovers.drain(..).map(|key| delete(KeyRange::single(key))));
        let bytes = success.iter().map(size).sum();
        let request = TxnRequest { success, ..TxnRequest::default() };
        (!request.success.is_empty()).then_some(Outgoing { request, names, bytes })
    }

    pub(super) fn goal_of(&self, name: &str) -> Option<Goal> {
        let (level, hold) = self.outputs.wanted(name)?;
        let why = match hold {
            Some(Hold::Pause) => "another output of its interlock has just gone off",
            Some(Hold::Failsafe) => "failsafe: the board is cut off from the cluster",
            None if self.busy.contains(name) => "its program runs",
            None => "",
        };
        Some(Goal { level, why: why.to_owned() })
    }

    pub(super) fn report_of(&self, now: Duration, name: &str) -> Option<Report> {
        Some(self.devices.get(name)?.report(now, self.clock, self.goal_of(name)))
    }

    /// What this board knows of its devices, whether the cluster knows it or not.
    pub(in crate::devices) fn reports(&self, now: Duration) -> BTreeMap<String, Report> {
        let reports = self.devices.keys().filter_map(|name| Some((name.clone(), self.report_of(now, name)?)));
        reports.collect()
    }

    /// Lets readers see that a command was taken into account, also once this board is away.
    fn acknowledge(&mut self, name: &str) -> Option<TxnOp> {
        let device = self.devices.get_mut(name)?;
        let (set, by) = (device.set, device.wanted_by.clone());
        let is_due = std::mem::take(&mut device.is_unacknowledged);
        let reason = put(self.key(name, Part::Reason), by.into_bytes(), LeaseId::NONE);
        is_due.then(|| self.if_set(name, set, vec![reason]))
    }

    /// The reason comes first, so that a watch has it when `set` arrives.
    fn share(&self, name: &str, share: Share) -> TxnOp {
        let known = self.devices.get(name);
        let reason = known.map(|device| &*device.wanted_by).filter(|by| !by.is_empty()).unwrap_or(START);
        let success = vec![
            put(self.key(name, Part::Reason), reason, LeaseId::NONE),
            put(self.key(name, Part::Set), &*share.level.to_string(), LeaseId::NONE),
        ];
        self.if_set(name, share.only_if, success)
    }

    fn if_set(&self, name: &str, revision: Revision, success: Vec<TxnOp>) -> TxnOp {
        TxnOp::Txn(Box::new(if_unchanged(self.key(name, Part::Set), revision, success)))
    }
}

fn size(op: &TxnOp) -> usize {
    match op {
        TxnOp::Put(put) => put.key.len() + put.value.len(),
        TxnOp::Txn(txn) => txn.success.iter().map(size).sum(),
        TxnOp::DeleteRange(delete) => delete.range.key.len(),
        TxnOp::Range(_) => 0,
    }
}
