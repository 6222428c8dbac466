//! A simulated board, as a state machine from its first start to cluster membership.
//!
//! Each step makes at most one change to the disk that matters, so the board can crash between any
//! two changes. The order of the changes is the same as in the real startup code.
//!
//! The simulation checks that boards with the same discovery URL never create two clusters. The URL
//! has a token and a secret. Each board registers under the token at a discovery service, and polls
//! the list of registrations. The first registered board (the founder) creates the cluster and its
//! certificate authority (CA), and the others join it. `run.rs` drives the steps, and makes
//! the transitions that depend on messages.

use solder_join::registration_id;

use super::discovery::{SECRET, TOKEN};

/// Stands for a board's private key. A cluster is identified by the key of its founder.
pub(super) type Key = u32;

/// The state that survives a crash.
#[derive(Clone, Debug, Default)]
pub(super) struct BoardDisk {
    /// Created at the first start.
    pub(super) key: Option<Key>,
    /// The board's ID at the discovery service, derived from its key and the secret.
    pub(super) registration_id: Option<String>,
    /// The board has decided to found the cluster, and must continue after a crash. Without this
    /// record, a crash after `CreateCa` would leave a certificate but no data, which looks like a
    /// founder that has lost its data. It stands for the real `formation.toml`.
    pub(super) is_founding: bool,
    /// The real `next_step` reads this. If the first registered board has a certificate but no
    /// data, it has founded the cluster before, and must not found it again.
    pub(super) has_certificate: bool,
    /// The cluster whose data the board has.
    pub(super) cluster: Option<Key>,
}

/// The state of a board's process, which a crash resets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Off,
    Starting,
    /// The next step is to request the list of registrations.
    Polling,
    /// The board waits for a response, and polls again after a timeout.
    Waiting,
    Founding(FoundingStep),
    /// The founder of this cluster has admitted the board.
    Joining(Key, JoiningStep),
    Member,
    /// The process has exited with an error.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FoundingStep {
    RecordDecision,
    CreateCa,
    CreateStore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoiningStep {
    SaveCertificate,
    CreateStore,
}

#[derive(Debug)]
pub(super) struct SimBoard {
    pub(super) disk: BoardDisk,
    pub(super) state: State,
    /// Counts the board's starts. It ignores responses to the requests of an earlier start.
    pub(super) boot: u32,
    /// How often it has tried to join since it started. Only the deliberate bug `FoundAfterTimeout`
    /// reads this.
    pub(super) join_attempts: u32,
}

impl SimBoard {
    pub(super) fn new() -> SimBoard {
        SimBoard { disk: BoardDisk::default(), state: State::Off, boot: 0, join_attempts: 0 }
    }

    pub(super) fn has_id(&self, id: &str) -> bool {
        self.disk.registration_id.as_deref() == Some(id)
    }

    pub(super) fn power_on(&mut self) {
        self.state = State::Starting;
        self.boot += 1;
        self.join_attempts = 0;
    }

    /// Continues from the state on disk. Uses `new_key` if the disk has no key yet.
    pub(super) fn start(&mut self, new_key: Key) {
        if self.disk.key.is_none() {
            assert_ne!(new_key, 0);
            // `registration_id` expects a hash of the key, and uses its first 8 bytes.
            let key_bytes = u64::from(new_key).to_be_bytes();
            self.disk.key = Some(new_key);
            self.disk.registration_id = Some(registration_id(&SECRET, TOKEN, &key_bytes));
        }

        // An interrupted founding resumes without asking the discovery service again.
        self.state = if self.disk.cluster.is_some() {
            State::Member
        } else if self.disk.is_founding {
            State::Founding(FoundingStep::CreateCa)
        } else {
            State::Polling
        };
    }

    /// Runs one step of founding. After the last step, returns the new cluster.
    pub(super) fn run_founding_step(&mut self, step: FoundingStep) -> Option<Key> {
        match step {
            FoundingStep::RecordDecision => {
                self.disk.is_founding = true;
                self.state = State::Founding(FoundingStep::CreateCa);
                None
            }
            FoundingStep::CreateCa => {
                self.disk.has_certificate = true;
                self.state = State::Founding(FoundingStep::CreateStore);
                None
            }
            FoundingStep::CreateStore => {
                self.disk.cluster = Some(self.disk.key.expect("a started board has a key"));
                self.state = State::Member;
                self.disk.cluster
            }
        }
    }

    pub(super) fn run_joining_step(&mut self, cluster: Key, step: JoiningStep) {
        match step {
            JoiningStep::SaveCertificate => {
                self.disk.has_certificate = true;
                self.state = State::Joining(cluster, JoiningStep::CreateStore);
            }
            JoiningStep::CreateStore => {
                self.disk.cluster = Some(cluster);
                self.state = State::Member;
            }
        }
    }

    /// Returns whether the board has the data of a cluster that it founded itself.
    pub(super) fn has_founded_cluster(&self) -> bool {
        self.disk.cluster.is_some() && self.disk.cluster == self.disk.key
    }

    /// Returns the cluster to which this board can admit others. That needs the CA key, which at
    /// first only the founder has.
    pub(super) fn cluster_accepting_joins(&self) -> Option<Key> {
        if self.state == State::Member && self.has_founded_cluster() {
            self.disk.cluster
        } else {
            None
        }
    }
}
