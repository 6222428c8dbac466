//! Faults of a cluster, and how to end them.

use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::client::{CallError, Client};
use test_support::cluster::{Cluster, name};
use test_support::program::is_etcd;
use test_support::wait::TIMEOUT;

use super::boards::until_written;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The leader and its peers cannot reach each other, but clients reach it.
    IsolateLeader,
    IsolateOne,
    /// Two random parts.
    Split,
    /// The leader's messages are lost, but it receives those of the others.
    MuteLeader,
    /// The leader's messages arrive, but it receives none.
    DeafLeader,
    /// Some links lose everything, each in one direction.
    OneWays,
    /// Some pairs cannot reach each other, though others reach both.
    Partial,
    /// The leader's cable is pulled, so clients cannot reach it either.
    UnplugLeader,
    UnplugOne,
    NarrowLeader,
    /// Some messages are delayed or lost.
    Disturb,
    KillOne,
    KillLeader,
    KillAll,
    PauseLeader,
    PauseOne,
    /// Members that are down start again, and stopped ones continue, though links may still be cut.
    Return,
    /// All members are stopped in order and restarted, one after the other.
    Rolling,
    MoveLeader,
    /// A follower is down while more is written than the leader keeps of its log in memory.
    FarBehind,
    /// The data of a follower is lost, and the board is added anew.
    Replace,
    /// A member is removed while it runs, possibly the leader, and comes back as a new one.
    Retire,
}

pub(crate) const ALL: [Fault; 22] = [
    Fault::IsolateLeader,
    Fault::IsolateOne,
    Fault::Split,
    Fault::MuteLeader,
    Fault::DeafLeader,
    Fault::OneWays,
    Fault::Partial,
    Fault::UnplugLeader,
    Fault::UnplugOne,
    Fault::NarrowLeader,
    Fault::Disturb,
    Fault::KillOne,
    Fault::KillLeader,
    Fault::KillAll,
    Fault::PauseLeader,
    Fault::PauseOne,
    Fault::Return,
    Fault::Rolling,
    Fault::MoveLeader,
    Fault::FarBehind,
    Fault::Replace,
    Fault::Retire,
];

/// More than the leader keeps of its log in memory.
const BALLAST_BYTES: usize = 3 << 20;

impl Fault {
    /// Tells whether the fault also works in a cluster without a leader.
    pub(crate) fn needs_nobody(self) -> bool {
        matches!(
            self,
            Fault::IsolateOne
                | Fault::Split
                | Fault::OneWays
                | Fault::Partial
                | Fault::UnplugOne
                | Fault::KillOne
                | Fault::KillAll
                | Fault::PauseOne
                | Fault::Return
        )
    }
}

pub(crate) trait InjectFaults {
    fn inflict(&mut self, fault: Fault, rng: &mut fastrand::Rng) -> bool;
    fn heal(&mut self);
    fn silence(&self, member: usize, cut: impl Fn(&test_support::fault::Network, usize, usize));
    fn split(&self, rng: &mut fastrand::Rng);
    fn pairs(&self, each: impl FnMut(&test_support::fault::Network, usize, usize));
    fn flap(&self, rng: &mut fastrand::Rng);
    fn restart_each(&mut self);
    fn leave_behind(&mut self, member: usize);
    fn replace(&mut self, member: usize, as_learner: bool);
    fn retire(&mut self, member: usize, as_learner: bool);
    fn add_anew(&mut self, member: usize, before: u64, as_learner: bool);
    fn ask_but(&self, member: usize, what: &str, ask: &Value, done: &str);
    fn move_leader(&self, to: usize);
}

impl InjectFaults for Cluster {
    /// Causes the fault. Lasting ones stay until `heal`. Returns false if this machine cannot do
    /// it.
    fn inflict(&mut self, fault: Fault, rng: &mut fastrand::Rng) -> bool {
        let one = rng.usize(..self.size());
        match fault {
            Fault::IsolateLeader => self.isolate(self.newest_leader()),
            Fault::IsolateOne => self.isolate(one),
            Fault::Split => self.split(rng),
            Fault::MuteLeader => {
                self.silence(self.newest_leader(), |net, leader, other| net.cut(leader, other))
            }
            Fault::DeafLeader => {
                self.silence(self.newest_leader(), |net, leader, other| net.cut(other, leader))
            }
            Fault::OneWays => self.pairs(|net, from, to| {
                if rng.u8(..3) == 0 {
                    net.cut(from, to);
                }
            }),
            Fault::Partial => self.pairs(|net, one, other| {
                if one < other && rng.u8(..3) == 0 {
                    net.cut_both(one, other);
                }
            }),
            Fault::UnplugLeader => self.net().unplug(self.newest_leader()),
            Fault::UnplugOne => self.net().unplug(one),
            Fault::NarrowLeader => {
                return self.net().limit_bandwidth(self.newest_leader(), "512kbit");
            }
            Fault::Disturb => {
                if !(0..self.size()).all(|member| self.net().add_delay_and_loss(member)) {
                    self.flap(rng);
                }
            }
            Fault::KillOne => self.boards[one].kill(),
            Fault::KillLeader => {
                let leader = self.newest_leader();
                self.boards[leader].kill();
            }
            Fault::KillAll => self.boards.iter_mut().for_each(|board| board.kill()),
            Fault::PauseLeader => self.boards[self.newest_leader()].signal(Signal::STOP),
            Fault::PauseOne if self.boards[one].is_running() => {
                self.boards[one].signal(Signal::STOP)
            }
            Fault::PauseOne => (),
            Fault::Return => self.resume_all(),
            Fault::Rolling => self.restart_each(),
            Fault::MoveLeader => self.move_leader(one),
            Fault::FarBehind => self.leave_behind(self.all_but(self.newest_leader())[0]),
            Fault::Replace => self.replace(self.all_but(self.newest_leader())[0], rng.bool()),
            Fault::Retire => self.retire(one, rng.bool()),
        }
        true
    }

    /// Ends all faults, and waits until all members serve.
    fn heal(&mut self) {
        self.net().heal_all();
        self.start_all();
    }

    fn silence(&self, member: usize, cut: impl Fn(&test_support::fault::Network, usize, usize)) {
        self.all_but(member).into_iter().for_each(|other| cut(self.net(), member, other));
    }

    fn split(&self, rng: &mut fastrand::Rng) {
        let mut order: Vec<usize> = self.all();
        rng.shuffle(&mut order);
        let (left, right) = order.split_at(rng.usize(1..order.len()));
        left.iter()
            .for_each(|one| right.iter().for_each(|other| self.net().cut_both(*one, *other)));
    }

    fn pairs(&self, mut each: impl FnMut(&test_support::fault::Network, usize, usize)) {
        for from in self.all() {
            self.all_but(from).into_iter().for_each(|to| each(self.net(), from, to));
        }
    }

    /// For a kernel that cannot drop packets: short cuts, one after the other.
    fn flap(&self, rng: &mut fastrand::Rng) {
        for _ in 0..20 {
            let from = rng.usize(..self.size());
            let to = self.all_but(from)[rng.usize(..self.boards.len() - 1)];
            self.net().cut(from, to);
            thread::sleep(Duration::from_millis(rng.u64(10..120)));
            self.net().heal(from, to);
        }
    }

    fn restart_each(&mut self) {
        for member in self.all() {
            if self.boards[member].is_running() {
                let status = self.boards[member].terminate();
                // etcd ends itself with the same signal.
                let is_good = status.success() || is_etcd();
                assert!(is_good, "{} stopped: {status}\n{}", name(member), self.log_tails());
            }
            self.start_all();
        }
    }

    /// Kills the member, and writes until the other logs no longer have what it needs.
    fn leave_behind(&mut self, member: usize) {
        self.boards[member].kill();
        let mut client = self.boards[self.newest_leader()].client();
        for number in 0..BALLAST_BYTES >> 15 {
            let key = format!("ballast/{}", number % 50);
            client.retry(TIMEOUT, |client| client.put(key.as_bytes(), &[b'.'; 1 << 15]));
        }
    }

    /// Replaces a member like an operator whose board comes back with an empty disk.
    fn replace(&mut self, member: usize, as_learner: bool) {
        let id = self.wait_for_status(member).id;
        self.boards[member].kill();
        until_written(&self.addresses_but(member), TIMEOUT)
            .unwrap_or_else(|why| panic!("{why}\n{}", self.log_tails()));
        self.ask_but(member, "member/remove", &json!({"ID": id.to_string()}), "not found");
        self.add_anew(member, id, as_learner);
    }

    /// The removed member ends by itself, once it learns of that.
    fn retire(&mut self, member: usize, as_learner: bool) {
        let id = self.wait_for_status(member).id;
        self.ask_but(member, "member/remove", &json!({"ID": id.to_string()}), "not found");
        let deadline = Instant::now() + TIMEOUT;
        while self.boards[member].exit_status().is_none() {
            let late = Instant::now() > deadline;
            assert!(!late, "{} still runs after its removal\n{}", name(member), self.log_tails());
            thread::sleep(Duration::from_millis(20));
        }
        self.add_anew(member, id, as_learner);
    }

    fn add_anew(&mut self, member: usize, before: u64, as_learner: bool) {
        fs::remove_dir_all(self.boards[member].data_dir()).expect("it is there");
        let add = json!({"peerURLs": [self.peer(member)], "isLearner": as_learner});
        self.ask_but(member, "member/add", &add, "already exists");
        self.configure(member, &self.all(), &["--initial-cluster-state=existing"]);
        self.boards[member].spawn();
        let deadline = Instant::now() + TIMEOUT;
        let id = loop {
            if let Some(status) = self.status(member) {
                break status.id;
            }
            assert!(
                Instant::now() < deadline,
                "{} does not serve\n{}",
                name(member),
                self.log_tails()
            );
            thread::sleep(Duration::from_millis(20));
        };
        assert_ne!(id, before, "{} came back under its old id", name(member));
        if as_learner {
            let promote = json!({"ID": id.to_string()});
            self.ask_but(member, "member/promote", &promote, "can only promote a learner member");
        }
        self.start_all();
    }

    /// Asks members other than `member` until the request succeeds. `done` is the answer if an
    /// earlier attempt had succeeded unnoticed.
    fn ask_but(&self, member: usize, what: &str, ask: &Value, done: &str) {
        let addresses = self.addresses_but(member);
        let deadline = Instant::now() + TIMEOUT;
        for address in addresses.iter().cycle() {
            let mut client = Client::new(*address).with_timeout(Duration::from_secs(10));
            match client.call(&format!("/v3/cluster/{what}"), ask) {
                Ok(_) => return,
                Err(CallError::Rejected { message, .. }) if message.ends_with(done) => return,
                Err(why) => {
                    let late = Instant::now() > deadline;
                    assert!(!late, "{what}: {why:?}\n{}", self.log_tails());
                }
            }
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// If that member cannot take over, nothing happens.
    fn move_leader(&self, to: usize) {
        let Some(target) = self.status(to) else { return };
        let mut client =
            self.boards[self.newest_leader()].client().with_timeout(Duration::from_secs(2));
        let ask = json!({"targetID": target.id.to_string()});
        let _ = client.call("/v3/maintenance/transfer-leadership", &ask);
    }
}

/// A random time, shorter or longer than the election timeout.
pub(crate) fn a_while(rng: &mut fastrand::Rng) {
    thread::sleep(Duration::from_millis(rng.u64(200..2500)));
}
