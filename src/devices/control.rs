//! Sends commands to devices of any board, and waits for the result. `device::remote` explains the protocol.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::future::or;

use super::{
    facts,
    handle::{Client, Done, Failure, Order},
    view::View,
};
use crate::{
    device::{
        Action, Answer, DEVICES, DeviceName, Health, House, Level, Part,
        remote::{RemoteCommand, Step, Withdrawal},
        txn::{delete, if_unchanged, put},
    },
    member::{WatchStream, changes_in},
    signal::moment,
    store::RevRecord,
    types::{Bytes, Error, KeyRange, LeaseId, Revision, TxnOp, TxnRequest},
};

/// If its server dies, a command expires after between half of this time and all of it.
const LEASE_TTL: Duration = Duration::from_secs(20);

/// How many leased commands in a row are skipped to find the command before them.
const EARLIER_MAX: usize = 8;

/// What a device is to do.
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

/// A command for another board, as it is written.
struct Outgoing<'a> {
    device: &'a DeviceName,
    part: Part,
    text: &'a str,
    by: &'a str,
    is_leased: bool,
    /// The board claims and answers this command.
    is_claimed: bool,
    /// If the board does not respond, the command stays for it.
    may_wait: bool,
}

impl Outgoing<'_> {
    fn waiting_state(&self) -> String {
        format!("{} once {} is back", self.text, self.device.board)
    }
}

impl View {
    pub async fn command(
        &self,
        device: &DeviceName,
        command: &Command,
        by: &Client,
        when: When,
    ) -> Result<Done, Failure> {
        let own = self.own().filter(|_| device.board == self.cluster().name());
        let (own, order) = match (own, command) {
            // `set` tells what a free line is after a restart, so that command always goes through the cluster.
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
                facts::hear(&mut house, row);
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
        if !self.cluster().has_leader() {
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
        let claims = house.claims_commands(board);
        let text = match command {
            Command::Press(held) => return self.press(device, *held).await,
            _ if house.boards().next().is_none()
                && !self.cluster().named_members().values().any(|name| name == board) =>
            {
                return Err(Failure::Device(format!("this cluster has no board {board}")));
            }
            Command::Act(Action::Timed(..) | Action::Pulse) if !claims => {
                return Err(Failure::Device(format!(
                    "{board} runs an older version of Solder, which has no timed commands or pulses. Upgrade it first"
                )));
            }
            Command::Act(action)
                if when == When::Back
                    && action.level().is_on()
                    && (is_momentary || *action == Action::Pulse) =>
            {
                return Err(Failure::Device(
                    "a pulse cannot wait for its board. Leave out --when-back".to_owned(),
                ));
            }
            Command::Act(action) => action.to_string(),
            Command::Toggle => {
                let unknown =
                    || Failure::Device("its state is unknown. Switch it on or off instead".to_owned());
                Level::from(!state.and_then(|state| state.is_wanted_on()).ok_or_else(unknown)?).to_string()
            }
            Command::Input(text) => text.clone(),
        };
        // Version 0.1 forgets the level of an output when the lease of its command expires.
        let is_leased = !matches!(command, Command::Input(_))
            && (claims || when == When::Now && house.acknowledges(board));
        let outgoing = Outgoing {
            device,
            part: Part::Set,
            text: &text,
            by,
            is_leased,
            is_claimed: claims && is_leased,
            may_wait: when == When::Back && !is_leased,
        };
        if !is_offline {
            match self.send(&outgoing).await {
                Err(Failure::Away(_)) if when == When::Back => {}
                result => return result,
            }
        }
        let outgoing = Outgoing { is_leased: false, ..outgoing };
        self.write(&outgoing).await?;
        Ok(Done { state: outgoing.waiting_state(), is_shared: true })
    }

    async fn press(&self, device: &DeviceName, held: Duration) -> Result<Done, Failure> {
        let outgoing = |text| Outgoing {
            device,
            part: Part::Press,
            text,
            by: "",
            is_leased: true,
            is_claimed: false,
            may_wait: false,
        };
        self.send(&outgoing("on")).await?;
        Timer::after(held).await;
        self.send(&outgoing("off")).await
    }

    /// Writes a command and waits for its result.
    async fn send(&self, outgoing: &Outgoing<'_>) -> Result<Done, Failure> {
        let mut result = self.follow_command(outgoing, self.write(outgoing).await?).await;
        // The board was just coming back. It has certainly not executed the command.
        if matches!(result, Ok((Answer::Late, _))) {
            result = self.follow_command(outgoing, self.write(outgoing).await?).await;
        }
        let (answer, state) = result?;
        Done { state, is_shared: true }.unless(answer)
    }

    /// Returns the board's answer with the state of the device.
    async fn follow_command(
        &self,
        outgoing: &Outgoing<'_>,
        revision: Revision,
    ) -> Result<(Answer, String), Failure> {
        let device = outgoing.device;
        let expected = if outgoing.part == Part::Set { outgoing.text } else { "" };
        let expected = (!outgoing.is_claimed).then(|| expected.to_owned());
        let (mut command, mut step) = RemoteCommand::new(&device.board, revision, expected);
        let mut reports =
            self.cluster().watch_after(KeyRange::single(device.key(&Part::Info)), revision).ok();
        loop {
            step = match step {
                Step::Wait(time) => {
                    let timeout = async {
                        moment(Some(Instant::now() + time)).await;
                        None
                    };
                    match or(async { Some(next_answer(&command, &mut reports).await) }, timeout).await {
                        Some(answer) => return Ok(answer),
                        None => command.timed_out(),
                    }
                }
                Step::Withdraw if outgoing.may_wait => return Ok((Answer::Done, outgoing.waiting_state())),
                Step::Withdraw => {
                    command.withdrawn(self.withdraw(outgoing, revision).await.unwrap_or(Withdrawal::Failed))
                }
                Step::GiveUp(Answer::Unknown(reason)) => {
                    return Err(Failure::Unknown(Failure::unknown(&reason)));
                }
                Step::GiveUp(answer) => {
                    return Err(Failure::Away(answer.error().unwrap_or_default().to_owned()));
                }
            }
        }
    }

    /// Returns the revision of the command.
    async fn write(&self, outgoing: &Outgoing<'_>) -> Result<Revision, Failure> {
        let lease = if outgoing.is_leased { self.lease().await? } else { LeaseId::NONE };
        let asked = (outgoing.part == Part::Set).then_some((&Part::Asked, outgoing.by));
        let parts = asked.into_iter().chain([(&outgoing.part, outgoing.text)]);
        let success = parts.map(|(part, value)| put(outgoing.device.key(part), value, lease)).collect();
        match self.cluster().txn(TxnRequest { success, ..TxnRequest::default() }).await {
            Ok(committed) => Ok(committed.revision),
            Err(error @ (Error::Timeout | Error::LeaderChanged | Error::NoLeader | Error::NotReady)) => {
                Err(Failure::Unknown(Failure::unknown(&format!(
                    "the cluster did not confirm the command ({error})"
                ))))
            }
            Err(error) => {
                self.0.command_lease.set(None);
                Err(error.into())
            }
        }
    }

    /// Commands that follow each other share a lease, because granting one is a write on every board.
    async fn lease(&self) -> Result<LeaseId, Error> {
        if let Some((lease, _)) =
            self.0.command_lease.get().filter(|(_, granted)| granted.elapsed() < LEASE_TTL / 2)
        {
            return Ok(lease);
        }
        let lease = self.cluster().keep_lease(None, LEASE_TTL).await?;
        self.0.command_lease.set(Some((lease, Instant::now())));
        Ok(lease)
    }

    async fn withdraw(&self, outgoing: &Outgoing<'_>, revision: Revision) -> Result<Withdrawal, Error> {
        let (device, key) = (outgoing.device, outgoing.device.key(&outgoing.part));
        if outgoing.part == Part::Press {
            self.replace(&key, revision, vec![delete(KeyRange::single(key.clone()))]).await?;
            return Ok(Withdrawal::Unclaimed);
        }
        if self.restore_earlier(device, revision).await? {
            return Ok(Withdrawal::Unclaimed);
        }
        let (reason, _) = self.cluster().read_here(KeyRange::single(device.key(&Part::Reason))).await?;
        Ok(if reason.iter().any(|row| row.rev.main > revision) {
            Withdrawal::TooLate
        } else {
            Withdrawal::Unclaimed
        })
    }

    /// Replaces the command of this revision with the one before it. Returns false if `set` has changed since.
    async fn restore_earlier(&self, device: &DeviceName, revision: Revision) -> Result<bool, Error> {
        let earlier = self.earlier(device, revision).await?;
        let operation = |part: &Part| match (earlier.get(part), part) {
            (Some(value), _) => Some(put(device.key(part), value.clone(), LeaseId::NONE)),
            (None, Part::Reason) => None,
            (None, _) => Some(delete(KeyRange::single(device.key(part)))),
        };
        // `reason` comes first, so that the board does not take a command that it has executed for a new one.
        let operations = [Part::Reason, Part::Asked, Part::Set].iter().filter_map(operation).collect();
        self.replace(&device.key(&Part::Set), revision, operations).await
    }

    /// The last command without a lease before this revision. It has a reason if the board has acknowledged it.
    async fn earlier(&self, device: &DeviceName, revision: Revision) -> Result<BTreeMap<Part, Bytes>, Error> {
        let mut at = revision;
        for _ in 0..EARLIER_MAX {
            let range = KeyRange::prefix(&[&device.key(&Part::State)[..], b"/"].concat());
            let rows = match self.cluster().read_matching(range, Revision(at.0 - 1), |_| true).await {
                Err(Error::Compacted(_)) => break,
                read => read?.0,
            };
            let row = |part: &Part| rows.iter().find(|row| row.key == device.key(part));
            let Some(set) = row(&Part::Set) else { break };
            at = set.rev.main;
            if set.lease.is_none() {
                let value = |part: Part| {
                    row(&part).filter(|row| row.rev.main >= at).map(|row| (part, row.value.clone()))
                };
                return Ok([Part::Set, Part::Asked, Part::Reason].into_iter().filter_map(value).collect());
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
    let answer = |row: &RevRecord| {
        facts::report(&row.value).and_then(|report| Some((command.answer(&report)?, report.state)))
    };
    while let Some(watch) = reports {
        let Some(events) = watch.next().await.ok().and_then(|message| changes_in(message.what)) else {
            break;
        };
        if let Some(answer) = events.iter().find_map(|event| answer(&event.record)) {
            return answer;
        }
    }
    *reports = None;
    std::future::pending().await
}
