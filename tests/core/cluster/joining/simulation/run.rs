//! One simulated run: boards, a discovery service and a network, with events in random order.
//!
//! In the first phase, boards are switched on at random and faults are injected. In the second
//! phase, all boards have power and nothing fails, so the cluster must form.
//!
//! The boards share a discovery URL with a token and a secret. Each board registers under the
//! token, and polls the list of registrations. The first registered board founds the cluster, and
//! the others ask the registered boards to admit them. The run fails if two clusters are ever
//! founded, or if a board has not joined at the end although it could have. A seed determines all
//! random choices.
//!
//! There is no clock. Each step picks one thing that can happen next: a message arrives, the
//! service writes a registration, or a board advances. A timeout is a random choice of a waiting
//! board, so a response can arrive at any later step, or never.

use fastrand::Rng;
use solder_base::types::TxnRequest;
use solder_join::{JoinStep, Registrations, next_step};

use super::board::{BoardDisk, FoundingStep, JoiningStep, Key, SimBoard, State};
use super::checker::{Ending, SafetyChecker, check_liveness};
use super::discovery::{DiscoveryService, Prepared};
use super::stats::Stats;

const FAULTY_STEPS: u32 = 600;
const HEALTHY_STEPS_MAX: u32 = 4000;

/// A deliberate bug in the boards, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A board founds the cluster itself after three failed attempts to join.
    FoundAfterTimeout,
    /// The board with the lowest ID founds the cluster, not the one that registered first.
    OrderById,
    /// A registration that was made without the secret counts as a board of the cluster.
    TrustForeignRegistrations,
}

enum Fault {
    Crash,
    /// The board loses its key, from which its ID is derived. It returns as a new board, and its
    /// old registration remains.
    WipeDisk,
    /// The board loses the cluster's data, but keeps its ID and its certificate.
    LoseData,
    /// The discovery service keeps its store, but forgets the requests in progress.
    RestartService,
    ExpireToken,
    /// A client that knows the token but not the secret registers.
    ForeignRegistration,
}

impl Fault {
    fn random(rng: &mut Rng) -> Fault {
        match rng.u32(..24) {
            0..11 => Fault::Crash,
            11 => Fault::WipeDisk,
            12 => Fault::LoseData,
            13..19 => Fault::RestartService,
            19 => Fault::ExpireToken,
            _ => Fault::ForeignRegistration,
        }
    }
}

/// Identifies the process that sent a request: one start of one board.
#[derive(Clone, Copy, Debug)]
struct Requester {
    board: usize,
    /// The board's count of its starts when it sent the request.
    boot: u32,
}

/// No board is ever started this often, so responses to this requester are ignored.
const FOREIGN_CLIENT: Requester = Requester { board: 0, boot: u32::MAX };

#[derive(Clone, Debug)]
enum Message {
    // Between a board and the discovery service.
    ListRequest { from: Requester },
    ListResponse { to: Requester, registrations: Option<Registrations> },
    RegisterRequest { from: Requester, id: String },
    RegisterResponse { to: Requester },
    // Between two boards.
    JoinRequest { from: Requester, to_id: String },
    JoinResponse { to: Requester, cluster: Key },
}

/// A registration for which the service has read the registry, but has not written yet.
struct PendingRegistration {
    from: Requester,
    id: String,
    txn: TxnRequest,
}

pub(super) struct Simulation {
    rng: Rng,
    bug: Option<Bug>,
    faults_per_200_steps: u32,
    /// Set in one of eight runs. An expiry disables the liveness check, so it must be rare.
    token_can_expire: bool,
    /// Messages can be lost and duplicated. They are always reordered.
    is_network_faulty: bool,
    service: DiscoveryService,
    pending_registrations: Vec<PendingRegistration>,
    boards: Vec<SimBoard>,
    /// The number of starts of all boards, from which new keys are derived.
    starts: u32,
    /// The messages in the network, which delivers them in random order.
    in_flight: Vec<Message>,
    safety: SafetyChecker,
    stats: Stats,
}

impl Simulation {
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> Simulation {
        let mut rng = Rng::with_seed(seed);
        let cluster_size = rng.u32(1..=9);
        // Boards beyond the planned size cannot register, but must still be able to join.
        let extra_boards = if rng.bool() { rng.u32(0..3) } else { 0 };
        let faults_per_200_steps = rng.u32(..8);
        let token_can_expire = rng.u32(..8) == 0;
        Simulation {
            rng,
            bug,
            faults_per_200_steps,
            token_can_expire,
            is_network_faulty: true,
            service: DiscoveryService::new(cluster_size),
            pending_registrations: Vec::new(),
            boards: (0..cluster_size + extra_boards).map(|_| SimBoard::new()).collect(),
            starts: 0,
            in_flight: Vec::new(),
            safety: SafetyChecker::default(),
            stats: Stats::default(),
        }
    }

    /// Runs both phases. Returns an error if a check fails.
    pub(super) fn run(mut self) -> Result<Stats, String> {
        self.run_with_faults()?;
        self.run_without_faults()?;
        self.check_final_state()
    }

    fn run_with_faults(&mut self) -> Result<(), String> {
        for _ in 0..FAULTY_STEPS {
            match self.rng.u32(..200) {
                // About a quarter of the steps inject a fault or switch a board on.
                roll if roll < self.faults_per_200_steps => self.inject_fault(),
                roll if roll < 50 => self.power_on_random_board(),
                _ => self.run_random_event()?,
            }
        }
        Ok(())
    }

    /// Switches all boards on, and runs until each has joined or exited, up to a limit.
    fn run_without_faults(&mut self) -> Result<(), String> {
        self.is_network_faulty = false;
        for board in &mut self.boards {
            if board.state == State::Off {
                board.power_on();
            }
        }
        for _ in 0..HEALTHY_STEPS_MAX {
            if self.boards.iter().all(|board| matches!(board.state, State::Member | State::Failed))
            {
                break;
            }
            self.run_random_event()?;
        }
        Ok(())
    }

    fn check_final_state(mut self) -> Result<Stats, String> {
        self.safety.check_data_on_boards(&self.boards)?;
        self.stats.clusters_founded = self.safety.cluster_count();

        // After the token has expired, the cluster does not have to form.
        if let Some(registrations) = self.service.registrations()
            && self.stats.token_expiries == 0
            && check_liveness(&self.boards, &registrations)? == Ending::NoFounder
        {
            self.stats.runs_without_founder += 1;
        }
        Ok(self.stats)
    }

    fn power_on_random_board(&mut self) {
        let index = self.rng.usize(..self.boards.len());
        if matches!(self.boards[index].state, State::Off | State::Failed) {
            self.boards[index].power_on();
        }
    }

    /// Lets the network, the service or one board take a step.
    fn run_random_event(&mut self) -> Result<(), String> {
        match self.rng.u32(..3) {
            0 if !self.in_flight.is_empty() => self.transmit_random_message(),
            1 if !self.pending_registrations.is_empty() => self.commit_random_registration(),
            _ => self.step_random_board()?,
        }
        Ok(())
    }
}

// Faults.
impl Simulation {
    fn inject_fault(&mut self) {
        let index = self.rng.usize(..self.boards.len());
        match Fault::random(&mut self.rng) {
            Fault::Crash => self.crash(index),
            Fault::WipeDisk => {
                self.crash(index);
                self.boards[index].disk = BoardDisk::default();
                self.stats.disks_wiped += 1;
            }
            Fault::LoseData => {
                self.crash(index);
                self.boards[index].disk.cluster = None;
                self.stats.data_losses += 1;
            }
            Fault::RestartService => {
                self.pending_registrations.clear();
                self.stats.service_restarts += 1;
            }
            Fault::ExpireToken if self.token_can_expire => {
                self.service.expire_token();
                self.stats.token_expiries += 1;
            }
            Fault::ExpireToken => {}
            Fault::ForeignRegistration => self.register_foreign_client(),
        }
    }

    fn crash(&mut self, index: usize) {
        if self.boards[index].state != State::Off {
            self.boards[index].state = State::Off;
            self.stats.crashes += 1;
        }
    }

    /// Registers a client that knows the token but not the secret. Its random ID has the length of
    /// either an etcd member's ID or a board's ID.
    ///
    /// A board's ID includes a MAC that is made with the secret. A random ID has no valid MAC, so
    /// the boards list it under `Registrations::foreign`.
    fn register_foreign_client(&mut self) {
        let digits = if self.rng.bool() { 16 } else { 48 };
        let mut id = String::new();
        for _ in 0..digits {
            id += &format!("{:x}", self.rng.usize(..16));
        }

        if let Prepared::Write(txn) = self.service.prepare_registration(&id) {
            self.pending_registrations.push(PendingRegistration { from: FOREIGN_CLIENT, id, txn });
        }
        self.stats.foreign_registrations += 1;
    }
}

// The network and the discovery service.
impl Simulation {
    fn transmit_random_message(&mut self) {
        let index = self.rng.usize(..self.in_flight.len());
        match self.rng.u32(..10) {
            0 if self.is_network_faulty => {
                self.in_flight.swap_remove(index);
                self.stats.messages_lost += 1;
            }
            // The original stays in the network, so it can be delivered again.
            1 if self.is_network_faulty => {
                self.deliver(self.in_flight[index].clone());
                self.stats.messages_duplicated += 1;
            }
            _ => {
                let message = self.in_flight.swap_remove(index);
                self.deliver(message);
            }
        }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::ListRequest { from } => {
                let registrations = self.service.registrations();
                self.in_flight.push(Message::ListResponse { to: from, registrations });
            }
            Message::ListResponse { to, registrations } => self.handle_list(to, registrations),
            Message::RegisterRequest { from, id } => self.start_registration(from, id),
            Message::RegisterResponse { to } => self.resume_if_waiting(to, State::Polling),
            Message::JoinRequest { from, to_id } => {
                // Only a running founder responds. Without a response, the sender times out and
                // polls again.
                let receiver = self.boards.iter().find(|board| board.has_id(&to_id));
                if let Some(cluster) = receiver.and_then(SimBoard::cluster_accepting_joins) {
                    self.in_flight.push(Message::JoinResponse { to: from, cluster });
                }
            }
            Message::JoinResponse { to, cluster } => {
                self.resume_if_waiting(to, State::Joining(cluster, JoiningStep::SaveCertificate));
            }
        }
    }

    fn start_registration(&mut self, from: Requester, id: String) {
        match self.service.prepare_registration(&id) {
            Prepared::Write(txn) => {
                self.pending_registrations.push(PendingRegistration { from, id, txn });
            }
            Prepared::NothingToWrite => self.in_flight.push(Message::RegisterResponse { to: from }),
            // The board times out, and learns of the expiry from its next poll.
            Prepared::TokenExpired => {}
        }
    }

    fn commit_random_registration(&mut self) {
        let index = self.rng.usize(..self.pending_registrations.len());
        let PendingRegistration { from, id, txn } = self.pending_registrations.swap_remove(index);
        if self.service.commit_registration(txn) {
            self.in_flight.push(Message::RegisterResponse { to: from });
        } else {
            self.stats.registration_conflicts += 1;
            self.start_registration(from, id);
        }
    }
}

// The boards.
impl Simulation {
    fn step_random_board(&mut self) -> Result<(), String> {
        let index = self.rng.usize(..self.boards.len());
        let board = &mut self.boards[index];
        match board.state {
            State::Starting => {
                // Multiplying by an odd number permutes the `u32` values, so keys are unique, but
                // their order is unrelated to the order of the starts. An ID begins with the key.
                // `Bug::OrderById` needs a later board with a lower ID.
                self.starts += 1;
                board.start(self.starts.wrapping_mul(0x9E37_79B1));
            }
            State::Polling => {
                board.state = State::Waiting;
                let from = Requester { board: index, boot: board.boot };
                self.in_flight.push(Message::ListRequest { from });
            }
            // The request times out.
            State::Waiting if self.rng.u32(..4) == 0 => board.state = State::Polling,
            State::Founding(step) => {
                if let Some(cluster) = board.run_founding_step(step) {
                    self.safety.record_founding(cluster)?;
                }
            }
            State::Joining(cluster, step) => {
                board.run_joining_step(cluster, step);
                self.stats.boards_joined += u32::from(board.state == State::Member);
            }
            // The store exists, so the founder deletes the record of its decision. This is a
            // separate step, so a crash can leave both on the disk.
            State::Member => board.disk.is_founding = false,
            State::Off | State::Waiting | State::Failed => {}
        }
        Ok(())
    }

    fn is_waiting(&self, requester: Requester) -> bool {
        let board = &self.boards[requester.board];
        board.boot == requester.boot && board.state == State::Waiting
    }

    /// Moves a board to its next state, unless it no longer waits for the response.
    fn resume_if_waiting(&mut self, requester: Requester, next: State) {
        if self.is_waiting(requester) {
            self.boards[requester.board].state = next;
        }
    }

    /// Lets a board act on the list of registrations. `None` means that the token has expired.
    fn handle_list(&mut self, requester: Requester, registrations: Option<Registrations>) {
        if !self.is_waiting(requester) {
            return;
        }
        let board = &mut self.boards[requester.board];
        let Some(mut registrations) = registrations else {
            board.state = State::Failed;
            return;
        };

        match self.bug {
            Some(Bug::FoundAfterTimeout) if board.join_attempts >= 3 => {
                board.state = State::Founding(FoundingStep::RecordDecision);
                return;
            }
            Some(Bug::OrderById) => registrations.boards.sort_by(|a, b| a.id.cmp(&b.id)),
            Some(Bug::TrustForeignRegistrations) => {
                // A foreign client now comes first. No board has its ID, so from now on no board
                // decides to found the cluster, and the liveness check can fail.
                registrations.boards.splice(0..0, registrations.foreign.drain(..));
            }
            _ => {}
        }
        self.take_next_step(requester, &registrations);
    }

    /// Carries out the decision of the real `next_step`.
    ///
    /// An unregistered board registers if fewer boards than the planned size have done so. The
    /// first registered board founds the cluster, unless it has a certificate, which shows that it
    /// has been a member before. If there are foreign registrations, it first waits until a
    /// majority of the planned boards, and at least two, have registered. Every other board asks to
    /// join.
    fn take_next_step(&mut self, from: Requester, registrations: &Registrations) {
        let board = &mut self.boards[from.board];
        let id = board.disk.registration_id.clone().expect("a started board has an ID");
        match next_step(registrations, &id, board.disk.has_certificate) {
            JoinStep::Register => self.in_flight.push(Message::RegisterRequest { from, id }),
            JoinStep::FoundCluster(_) => {
                board.state = State::Founding(FoundingStep::RecordDecision)
            }
            // The founder has lost its data. It exits rather than found a second cluster.
            JoinStep::AlreadyFounded => board.state = State::Failed,
            // The board stays in `Waiting`, and polls again after its timeout.
            JoinStep::WaitForMore => {}
            JoinStep::Join(others) => {
                board.join_attempts += 1;
                // `others` excludes this board, so the other boards alone have filled all slots.
                self.stats.late_joins += u32::from(others.len() as u32 >= registrations.size);
                for other in others.iter() {
                    self.in_flight.push(Message::JoinRequest { from, to_id: other.id.clone() });
                }
            }
        }
    }
}
