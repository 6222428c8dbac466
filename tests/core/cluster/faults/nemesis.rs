//! The nemesis, as in Jepsen, injects faults into a running cluster. Each member is a process in
//! its own network namespace, so the nemesis can drop the packets between any two members.
//!
//! Network faults, crashes and pauses last until [`Nemesis::heal`], so several can be active at
//! once. Maintenance operations, such as a rolling restart, are complete when `inject` returns.

use std::thread;
use std::time::Duration;

use fastrand::Rng;
use test_support::Cluster;

use super::operations::{self, JoinAs};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Cuts all links between the leader and its peers. Clients can still reach it.
    IsolateLeader,
    IsolateAny,
    /// Partitions the members into two random groups.
    Partition,
    /// Drops the packets that the leader sends to its peers. It still receives theirs.
    DropFromLeader,
    /// Drops the packets that the peers send to the leader. They still receive its heartbeats.
    DropToLeader,
    /// Cuts random links in one direction.
    AsymmetricPartition,
    /// Cuts random links in both directions. Other members may still reach both ends.
    PartialPartition,
    /// Disconnects the leader from its peers and from clients.
    UnplugLeader,
    UnplugAny,
    /// Limits the leader's bandwidth.
    ThrottleLeader,
    /// Delays and drops some packets of all members.
    LossyNetwork,
    KillAny,
    KillLeader,
    KillAll,
    /// Freezes the leader's process. Its connections stay open.
    PauseLeader,
    PauseAny,
    /// Restarts killed members and resumes paused ones, but does not heal the network.
    ResumeAll,
    RollingRestart,
    TransferLeadership,
    /// Keeps a follower down until it needs a snapshot to catch up.
    LagFollower,
    /// Kills a follower, deletes its data, and adds it as a new member.
    ReplaceFollower,
    /// Removes a running member, which may be the leader, and adds it as a new member.
    RemoveAndRejoin,
}

impl Fault {
    const ALL: [Fault; 22] = [
        Fault::IsolateLeader,
        Fault::IsolateAny,
        Fault::Partition,
        Fault::DropFromLeader,
        Fault::DropToLeader,
        Fault::AsymmetricPartition,
        Fault::PartialPartition,
        Fault::UnplugLeader,
        Fault::UnplugAny,
        Fault::ThrottleLeader,
        Fault::LossyNetwork,
        Fault::KillAny,
        Fault::KillLeader,
        Fault::KillAll,
        Fault::PauseLeader,
        Fault::PauseAny,
        Fault::ResumeAll,
        Fault::RollingRestart,
        Fault::TransferLeadership,
        Fault::LagFollower,
        Fault::ReplaceFollower,
        Fault::RemoveAndRejoin,
    ];

    /// Returns whether earlier faults must be healed first. Such a fault looks up the leader, waits
    /// for healthy members, or (`LossyNetwork`) may restore links that an earlier fault has cut.
    pub(super) fn needs_healthy_cluster(self) -> bool {
        !matches!(
            self,
            Fault::IsolateAny
                | Fault::Partition
                | Fault::AsymmetricPartition
                | Fault::PartialPartition
                | Fault::UnplugAny
                | Fault::KillAny
                | Fault::KillAll
                | Fault::PauseAny
                | Fault::ResumeAll
        )
    }
}

pub(super) struct Nemesis<'a> {
    cluster: &'a mut Cluster,
    rng: Rng,
    /// The faults that have not been chosen yet, in random order.
    unused_faults: Vec<Fault>,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, rng: Rng) -> Nemesis<'a> {
        Nemesis { cluster, rng, unused_faults: Vec::new() }
    }

    /// Chooses one to four faults. Every fault is chosen once before any is repeated.
    pub(super) fn choose_faults(&mut self) -> Vec<Fault> {
        let mut faults = Vec::new();
        for _ in 0..self.rng.usize(1..=4) {
            if self.unused_faults.is_empty() {
                self.unused_faults.extend(Fault::ALL);
                self.rng.shuffle(&mut self.unused_faults);
            }
            faults.push(self.unused_faults.pop().unwrap());
        }
        faults
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        let cluster = &mut *self.cluster;
        let rng = &mut self.rng;
        // The faults that affect the leader or a follower ignore this choice.
        let victim = rng.usize(..cluster.size());

        match fault {
            Fault::IsolateLeader => cluster.isolate(cluster.newest_leader()),
            Fault::IsolateAny => cluster.isolate(victim),
            Fault::Partition => partition(cluster, rng),
            Fault::DropFromLeader => drop_from(cluster, cluster.newest_leader()),
            Fault::DropToLeader => drop_to(cluster, cluster.newest_leader()),
            Fault::AsymmetricPartition => asymmetric_partition(cluster, rng),
            Fault::PartialPartition => partial_partition(cluster, rng),
            Fault::UnplugLeader => cluster.net().unplug(cluster.newest_leader()),
            Fault::UnplugAny => cluster.net().unplug(victim),
            Fault::ThrottleLeader => throttle(cluster, cluster.newest_leader()),
            Fault::LossyNetwork => make_lossy(cluster, rng),
            Fault::KillAny => cluster.kill(victim),
            Fault::KillLeader => cluster.kill(cluster.newest_leader()),
            Fault::KillAll => kill_all(cluster),
            Fault::PauseLeader => cluster.pause(cluster.newest_leader()),
            // An earlier fault may have killed the member, which leaves no process to pause.
            Fault::PauseAny if cluster.server(victim).is_running() => cluster.pause(victim),
            Fault::PauseAny => {}
            Fault::ResumeAll => cluster.spawn_or_resume_all(),
            Fault::RollingRestart => operations::rolling_restart(cluster),
            Fault::TransferLeadership => operations::try_transfer_leadership(cluster, victim),
            Fault::LagFollower => {
                operations::kill_and_overflow_log(cluster, first_follower(cluster))
            }
            Fault::ReplaceFollower => {
                operations::kill_and_replace(cluster, first_follower(cluster), random_role(rng));
            }
            Fault::RemoveAndRejoin => {
                operations::remove_and_rejoin(cluster, victim, random_role(rng))
            }
        }
    }

    /// Ends all faults, and waits until all members are healthy.
    pub(super) fn heal(&mut self) {
        operations::heal(self.cluster);
    }

    /// Sleeps for a random time, which may be shorter or longer than the election timeout of 500 ms
    /// that the callers configure. So only some faults last long enough to cause an election.
    pub(super) fn sleep_randomly(&mut self) {
        thread::sleep(Duration::from_millis(self.rng.u64(200..2500)));
    }
}

fn first_follower(cluster: &Cluster) -> usize {
    cluster.all_but(cluster.newest_leader())[0]
}

fn random_role(rng: &mut Rng) -> JoinAs {
    if rng.bool() { JoinAs::Learner } else { JoinAs::Voter }
}

fn kill_all(cluster: &mut Cluster) {
    for member in cluster.all() {
        cluster.kill(member);
    }
}

fn drop_from(cluster: &Cluster, member: usize) {
    for peer in cluster.all_but(member) {
        cluster.net().cut(member, peer);
    }
}

fn drop_to(cluster: &Cluster, member: usize) {
    for peer in cluster.all_but(member) {
        cluster.net().cut(peer, member);
    }
}

fn partition(cluster: &Cluster, rng: &mut Rng) {
    let mut members = cluster.all();
    rng.shuffle(&mut members);
    let (left, right) = members.split_at(rng.usize(1..members.len()));
    for &a in left {
        for &b in right {
            cluster.net().cut_both(a, b);
        }
    }
}

/// Cuts each direction of each link with a probability of 1/3. It may cut nothing.
fn asymmetric_partition(cluster: &Cluster, rng: &mut Rng) {
    for from in cluster.all() {
        for to in cluster.all_but(from) {
            if rng.u8(..3) == 0 {
                cluster.net().cut(from, to);
            }
        }
    }
}

/// Cuts each link with a probability of 1/3. It may cut nothing.
fn partial_partition(cluster: &Cluster, rng: &mut Rng) {
    for a in 0..cluster.size() {
        for b in a + 1..cluster.size() {
            if rng.u8(..3) == 0 {
                cluster.net().cut_both(a, b);
            }
        }
    }
}

fn throttle(cluster: &Cluster, member: usize) {
    cluster.net().limit_bandwidth(member, "512kbit");
}

fn make_lossy(cluster: &Cluster, rng: &mut Rng) {
    for member in cluster.all() {
        let is_supported = cluster.net().add_delay_and_loss(member);
        if !is_supported {
            return flap_links(cluster, rng);
        }
    }
}

/// Imitates packet loss with a series of short cuts, for kernels that cannot drop random packets.
fn flap_links(cluster: &Cluster, rng: &mut Rng) {
    for _ in 0..20 {
        let from = rng.usize(..cluster.size());
        let peers = cluster.all_but(from);
        let to = peers[rng.usize(..peers.len())];

        cluster.net().cut(from, to);
        thread::sleep(Duration::from_millis(rng.u64(10..120)));
        cluster.net().heal(from, to);
    }
}
