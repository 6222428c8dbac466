//! Counts what happened in simulated runs. A run without faults would pass, but prove nothing.
//!
//! In a run, boards register under one token at a discovery service. The first board (the founder)
//! creates a cluster, and the others join it, while the simulation injects faults. The test adds up
//! the counts of all its seeds, and checks that no kind of event has become rare.

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Stats {
    pub(super) clusters_founded: u32,
    pub(super) boards_joined: u32,
    /// Runs that ended without a working founder, usually because the first board lost its disk.
    pub(super) runs_without_founder: u32,
    pub(super) crashes: u32,
    pub(super) disks_wiped: u32,
    /// Boards that lost their data, but kept their keys.
    pub(super) data_losses: u32,
    pub(super) messages_lost: u32,
    pub(super) messages_duplicated: u32,
    /// Registrations that were retried because another one was written first.
    pub(super) registration_conflicts: u32,
    /// Join attempts by boards that came after the cluster's size was reached.
    pub(super) late_joins: u32,
    pub(super) token_expiries: u32,
    pub(super) service_restarts: u32,
    /// Registrations by clients that know the token, but not the secret.
    pub(super) foreign_registrations: u32,
}

impl Stats {
    pub(super) fn add(&mut self, other: &Stats) {
        self.clusters_founded += other.clusters_founded;
        self.boards_joined += other.boards_joined;
        self.runs_without_founder += other.runs_without_founder;
        self.crashes += other.crashes;
        self.disks_wiped += other.disks_wiped;
        self.data_losses += other.data_losses;
        self.messages_lost += other.messages_lost;
        self.messages_duplicated += other.messages_duplicated;
        self.registration_conflicts += other.registration_conflicts;
        self.late_joins += other.late_joins;
        self.token_expiries += other.token_expiries;
        self.service_restarts += other.service_restarts;
        self.foreign_registrations += other.foreign_registrations;
    }

    /// Checks that each kind of event happened often enough in a run of at least 1500 seeds.
    pub(super) fn assert_coverage(&self) {
        for (event, count, minimum) in [
            ("clusters founded", self.clusters_founded, 750),
            ("boards joined", self.boards_joined, 3000),
            ("runs without founder", self.runs_without_founder, 40),
            ("crashes", self.crashes, 750),
            ("disks wiped", self.disks_wiped, 100),
            ("data losses", self.data_losses, 100),
            ("messages lost", self.messages_lost, 4000),
            ("messages duplicated", self.messages_duplicated, 2000),
            ("registration conflicts", self.registration_conflicts, 400),
            ("late joins", self.late_joins, 400),
            ("token expiries", self.token_expiries, 40),
            ("service restarts", self.service_restarts, 400),
            ("foreign registrations", self.foreign_registrations, 400),
        ] {
            assert!(count >= minimum, "only {count} {event}, expected at least {minimum}");
        }
    }
}
