//! Sends commands to devices of any board, and waits for the result. `device::remote` explains the protocol.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use async_io::Timer;
use solder_base::{
    signal::within,
    types::{Bytes, Error, KeyRange, LeaseId, Revision, TxnOp, TxnRequest},
};
use solder_control::device::{
    Action, Answer, DEVICES, DeviceName, Health, House, Level, Part, Report,
    remote::{RemoteCommand, Step, Withdrawal},
    txn::{delete, if_unchanged, put},
};
use solder_core::store::RevRecord;
use solder_node::member::{WatchStream, changes_in};

use super::{
    handle::{Client, Done, Failure, Order},
    view::View,
};

/// If its server dies, a command expires after between half of this time and all of it.
const LEASE_TTL: Duration = Duration::from_secs(20);

/// How many leased commands in a row are skipped to find the command before them.
const EARLIER_MAX: usize = 8;

const NO_TIMERS: &str = "which has no timed commands or pulses. Upgrade it first";

/// A command for a device of any board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Act(Action),
    Toggle,
    /// Makes a free line an input: `input`, `input pull-up`.
    Input(String),
    /// Presses a simulated input for this time.
    Press(Duration),
}

/// What happens to a command if its board is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// The command fails.
    Now,
    /// The command waits until the board is back.
    Back,
}

/// A command that is about to be written to the keys of another board's device.
struct Outgoing<'a> {
    device: &'a DeviceName,
    text: &'a str,
    by: &'a str,
    delivery: Delivery,
}

/// How a command is written to the keys. This depends on the version of the receiving board.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// On a lease. The board claims and answers the command.
    Claimed,
    /// On a lease, for version 0.2.0, which does not claim commands.
    Leased,
    /// Without a lease, and withdrawn if the board does not respond.
    Plain,
    /// Without a lease, and left for the board if it does not respond.
    Waiting,
    /// In the key `press`, on a lease.
    Press,
}

impl Outgoing<'_> {
    fn waiting_state(&self) -> String {
        format!("{} once {} is back", self.text, self.device.board)
    }
}

impl View {
    /// Executes a command and waits for its result. This is the entry point for the API, the web UI and MQTT.
    ///
    /// A command for a device of this board goes directly to the agent, so it needs no quorum.
    pub async fn command(
        &self,
        device: &DeviceName,
        command: &Command,
        by: &Client,
        when: When,
    ) -> Result<Done, Failure> {
        let own = self.own().filter(|_| device.board == self.cluster().name());
        let (own, order) = match (own, command) {
            // After a restart, the board reads a free line's direction from `set`. So `Input` always goes through the
            // cluster.
            (None, _) | (_, Command::Input(_)) => {
                return self.command_remotely(device, command, &by.name, when).await;
            }
            (Some(own), Command::Act(action)) => (own, Order::Act(*action)),
            (Some(own), Command::Toggle) => (own, Order::Toggle),
            (Some(own), Command::Press(held)) => {
                own.order(&device.name, Order::Press(true), by).await?;
                Timer::after(*held).await;
                (own, Order::Press(false))
            }
        };
        own.order(&device.name, order, by).await
    }

    /// Withdraws a command that its board has not seen yet. Returns false if there is none.
    pub async fn cancel(&self, device: &DeviceName) -> Result<bool, Failure> {
        let (house, set) = self.read_board(device).await?;
        let waits = house.state(device).and_then(|state| state.wanted).is_some_and(|wanted| wanted.waits);
        Ok(waits && self.restore_earlier(device, set).await?)
    }

    /// Reads the keys of a device's board. Also returns the revision of the device's `set`.
    async fn read_board(&self, device: &DeviceName) -> Result<(House, Revision), Error> {
        self.cluster().read_barrier().await?;
        let (mut house, mut set) = (House::new(None), Revision(0));
        let key = format!("{DEVICES}{}", device.board);
        for range in [KeyRange::single(key.as_bytes()), KeyRange::prefix(format!("{key}/").as_bytes())] {
            for row in &self.cluster().read_here(range).await?.0 {
                house.apply(row);
                if row.key == device.key(&Part::Set) {
                    set = row.rev.main;
                }
            }
        }
        Ok((house, set))
    }

    async fn command_remotely(
        &self,
        device: &DeviceName,
        command: &Command,
        by: &str,
        when: When,
    ) -> Result<Done, Failure> {
        // Otherwise the client would wait for a quorum that this server has already lost.
        if !self.cluster().is_current() {
            return Err(Error::NoLeader.into());
        }
        let (house, _) = self.read_board(device).await?;
        let (board, state) = (&device.board, house.state(device));
        let is_offline = match &state {
            Some(state) => state.health == Health::Away,
            // A free line.
            None => house.devices().next().is_some() && !house.is_there(board),
        };
        if is_offline && when == When::Now {
            return Err(Failure::Away(format!("{board} is away, so the command was not given")));
        }
        let is_momentary = state.as_ref().is_some_and(|state| state.momentary);
        let is_pulse = |action: &Action| *action == Action::Pulse || is_momentary && action.level().is_on();
        let is_member = || self.cluster().named_members().values().any(|name| name == board);
        let claims = house.claims_commands(board);
        let rejected = |reason: &str| Err(Failure::Device(reason.to_owned()));
        let text = match command {
            Command::Press(held) => {
                let press = |text| Outgoing { device, text, by, delivery: Delivery::Press };
                self.send(&press("on")).await?;
                Timer::after(*held).await;
                // A client would repeat the whole press after an error of the cluster.
                let stuck = |_| Failure::unknown("the input was pressed, but its release was not confirmed");
                return self.send(&press("off")).await.map_err(stuck);
            }
            _ if house.boards().next().is_none() && !is_member() => {
                return rejected(&format!("this cluster has no board {board}"));
            }
            Command::Act(Action::Timed(..) | Action::Pulse) if !claims => {
                return rejected(&format!("{board} runs an older version of Solder, {NO_TIMERS}"));
            }
            Command::Act(action) if when == When::Back && is_pulse(action) => {
                return rejected("a pulse cannot wait for its board. Leave out --when-back");
            }
            Command::Act(action) => action.to_string(),
            Command::Toggle => match state.and_then(|state| state.is_wanted_on()) {
                Some(is_on) => Level::from(!is_on).to_string(),
                None => return rejected("its state is unknown. Switch it on or off instead"),
            },
            Command::Input(text) => text.clone(),
        };
        let may_lease = !matches!(command, Command::Input(_));
        let delivery = match when {
            _ if may_lease && claims => Delivery::Claimed,
            // Version 0.1 does not acknowledge. It forgets the level of an output when the lease of its command
            // expires.
            When::Now if may_lease && house.acknowledges(board) => Delivery::Leased,
            When::Now => Delivery::Plain,
            When::Back => Delivery::Waiting,
        };
        let outgoing = Outgoing { device, text: &text, by, delivery };
        if !is_offline {
            match self.send(&outgoing).await {
                Err(Failure::Away(_)) if when == When::Back => {}
                result => return result,
            }
        }
        self.write(&Outgoing { delivery: Delivery::Waiting, ..outgoing }).await?;
        Ok(Done { state: outgoing.waiting_state(), is_shared: true })
    }

    /// Writes a command and waits for its result.
    async fn send(&self, outgoing: &Outgoing<'_>) -> Result<Done, Failure> {
        let mut result = self.try_send(outgoing).await;
        // The board was just coming back. It has certainly not executed the command.
        if matches!(result, Ok((Answer::Late, _))) {
            result = self.try_send(outgoing).await;
        }
        let (answer, state) = result?;
        Done { state, is_shared: true }.unless(answer)
    }

    /// Returns the outcome of the command with the state of the device.
    async fn try_send(&self, outgoing: &Outgoing<'_>) -> Result<(Answer, String), Failure> {
        let (&Outgoing { device, text, delivery, .. }, revision) = (outgoing, self.write(outgoing).await?);
        let expected = if delivery == Delivery::Press { "" } else { text };
        let expected = (delivery != Delivery::Claimed).then(|| expected.to_owned());
        let (mut command, mut step) = RemoteCommand::new(&device.board, revision, expected);
        let mut reports =
            self.cluster().watch_after(KeyRange::single(device.key(&Part::Info)), revision).ok();
        loop {
            step = match step {
                Step::Wait(time) => match within(time, next_answer(&command, &mut reports)).await {
                    Some(answer) => return Ok(answer),
                    None => command.timed_out(),
                },
                Step::Withdraw if delivery == Delivery::Waiting => {
                    return Ok((Answer::Done, outgoing.waiting_state()));
                }
                Step::Withdraw => {
                    command.withdrawn(self.withdraw(outgoing, revision).await.unwrap_or(Withdrawal::Failed))
                }
                Step::GiveUp(Answer::Unknown(reason)) => return Err(Failure::unknown(&reason)),
                Step::GiveUp(answer) => return Err(Failure::Away(answer.error().unwrap_or_default().into())),
            }
        }
    }

    /// Returns the revision of the command.
    async fn write(
        &self,
        &Outgoing { device, text, by, delivery }: &Outgoing<'_>,
    ) -> Result<Revision, Failure> {
        let is_plain = matches!(delivery, Delivery::Plain | Delivery::Waiting);
        let lease = if is_plain { LeaseId::NONE } else { self.lease().await? };
        let put = |part, value: &str| put(device.key(&part), value, lease);
        let success = match delivery {
            Delivery::Press => vec![put(Part::Press, text)],
            _ => vec![put(Part::Asked, by), put(Part::Set, text)],
        };
        match self.cluster().txn(TxnRequest { success, ..TxnRequest::default() }).await {
            Ok(committed) => Ok(committed.revision),
            Err(error @ (Error::Timeout | Error::LeaderChanged | Error::NoLeader | Error::NotReady)) => {
                Err(Failure::unknown(&format!("the cluster did not confirm the command ({error})")))
            }
            Err(error) => {
                self.0.command_lease.set(None);
                Err(error.into())
            }
        }
    }

    /// Commands that follow each other share a lease, because granting one is a write on every board.
    async fn lease(&self) -> Result<LeaseId, Error> {
        if let Some((lease, _)) = self.0.command_lease.get().filter(|(_, at)| at.elapsed() < LEASE_TTL / 2) {
            return Ok(lease);
        }
        let lease = self.cluster().keep_lease(None, LEASE_TTL).await?;
        self.0.command_lease.set(Some((lease, Instant::now())));
        Ok(lease)
    }

    async fn withdraw(&self, outgoing: &Outgoing<'_>, revision: Revision) -> Result<Withdrawal, Error> {
        let (device, key) = (outgoing.device, outgoing.device.key(&Part::Press));
        if outgoing.delivery == Delivery::Press {
            self.replace(&key, revision, vec![delete(KeyRange::single(key.clone()))]).await?;
            return Ok(Withdrawal::Unclaimed);
        }
        if self.restore_earlier(device, revision).await? {
            return Ok(Withdrawal::Unclaimed);
        }
        let (reason, _) = self.cluster().read_here(KeyRange::single(device.key(&Part::Reason))).await?;
        let is_claimed = reason.iter().any(|row| row.rev.main > revision);
        Ok(if is_claimed { Withdrawal::TooLate } else { Withdrawal::Unclaimed })
    }

    /// Replaces the command of this revision with the one before it. Returns false if `set` has changed since.
    async fn restore_earlier(&self, device: &DeviceName, revision: Revision) -> Result<bool, Error> {
        let earlier = self.earlier(device, revision).await?;
        let operation = |part: &Part| match (earlier.get(part), part) {
            (Some(value), _) => Some(put(device.key(part), value.clone(), LeaseId::NONE)),
            (None, Part::Reason) => None,
            (None, _) => Some(delete(KeyRange::single(device.key(part)))),
        };
        // `reason` is written too, and first, so that the board does not mistake an executed command for a new one.
        let operations = [Part::Reason, Part::Asked, Part::Set].iter().filter_map(operation).collect();
        self.replace(&device.key(&Part::Set), revision, operations).await
    }

    /// Returns the keys of the last unleased command before this revision. They include `reason` if the board
    /// acknowledged it.
    async fn earlier(&self, device: &DeviceName, revision: Revision) -> Result<BTreeMap<Part, Bytes>, Error> {
        let mut at = revision;
        for _ in 0..EARLIER_MAX {
            let range = KeyRange::prefix(&[&device.key(&Part::State)[..], b"/"].concat());
            let rows = match self.cluster().read_matching(range, Revision(at.0 - 1), |_| true).await {
                Err(Error::Compacted(_)) => break,
                read => read?.0,
            };
            let Some(set) = rows.iter().find(|row| row.key == device.key(&Part::Set)) else { break };
            at = set.rev.main;
            if set.lease.is_none() {
                let value = |row: &RevRecord| Some((DeviceName::of_key(&row.key)?.1, row.value.clone()));
                return Ok(rows.iter().filter(|row| row.rev.main >= at).filter_map(value).collect());
            }
        }
        Ok(BTreeMap::new())
    }

    async fn replace(&self, key: &Bytes, revision: Revision, success: Vec<TxnOp>) -> Result<bool, Error> {
        Ok(self.cluster().txn(if_unchanged(key.clone(), revision, success)).await?.succeeded)
    }
}

/// Waits for the report that answers a command. It waits forever if the watch has failed, so the command times out.
async fn next_answer(command: &RemoteCommand, reports: &mut Option<WatchStream>) -> (Answer, String) {
    while let Some(watch) = reports {
        let Some(events) = watch.next().await.ok().and_then(|next| changes_in(next.what)) else { break };
        let mut reports = events.iter().filter_map(|event| Report::parse(&event.record.value));
        if let Some(answer) = reports.find_map(|report| Some((command.answer(&report)?, report.state))) {
            return answer;
        }
    }
    *reports = None;
    std::future::pending().await
}
