//! A random test of the service catalog. It adds, drains, breaks and removes instances of services,
//! while one of three boards crashes, stops or is partitioned from the others.
//!
//! Each instance is a real listener with its own port, which its board health-checks. *Draining*
//! takes an instance or a whole board out of service, although it still runs. A *view* is one of
//! the ways to list instances, such as DNS or Consul's API.
//!
//! After each round of changes, every view on every online board must report an instance as healthy
//! exactly if it accepts connections, is not drained, and is on an online board.

mod client;
mod model;

use std::error::Error;
use std::net::TcpListener;

use serde_json::json;
use test_support::cluster::{Cluster, name};
use test_support::http::Request;
use test_support::wait::{TIMEOUT, until_ok};
use test_support::{random, require};

use self::client::{CatalogClient, items};
use self::model::{BOARDS, CatalogModel, TestInstance, View};

const SERVICES: [&str; 2] = ["web", "node_exporter"];
const INITIAL_INSTANCES_PER_BOARD: usize = 3;
const CHANGES_PER_ROUND: usize = 6;
const DNS_PORT: u16 = 8600;

type TestResult<T> = Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Stop,
    Partition,
}

#[test]
#[ignore = "needs root"]
fn every_view_agrees_with_the_instances_that_respond() {
    require::solder();

    for seed in random::seeds(0..3) {
        let mut scenario = Scenario::start(seed);

        let mut faults = [Fault::Crash, Fault::Stop, Fault::Partition];
        scenario.rng.shuffle(&mut faults);
        for fault in faults {
            scenario.change_at_random();
            scenario.wait_until_views_match_model();

            scenario.take_board_offline(fault);
            scenario.change_at_random();
            scenario.wait_until_views_match_model();

            scenario.bring_board_back();
            scenario.wait_until_views_match_model();
        }
    }
}

enum Change {
    BreakOrRepair,
    ToggleDrain,
    ToggleBoardDrain,
    Remove,
    Add,
}

impl Change {
    fn random(rng: &mut fastrand::Rng) -> Change {
        match rng.u8(0..10) {
            0..=2 => Change::BreakOrRepair,
            3..=4 => Change::ToggleDrain,
            5 => Change::ToggleBoardDrain,
            6..=7 => Change::Remove,
            _ => Change::Add,
        }
    }
}

/// The cluster, and a model of what its catalog should contain.
struct Scenario {
    cluster: Cluster,
    rng: fastrand::Rng,
    model: CatalogModel,
    /// The board that is crashed, stopped or partitioned. At most one is at a time.
    offline: Option<usize>,
    /// The newest instance's port. Ports are never reused, so a port identifies an instance.
    last_port: u16,
}

impl Scenario {
    fn start(seed: u64) -> Scenario {
        let mut cluster = Cluster::in_namespaces(BOARDS);
        cluster.flags.extend([format!("--dns=0.0.0.0:{DNS_PORT}"), "--no-mdns".to_owned()]);

        let mut scenario = Scenario {
            cluster: cluster.bootstrap(),
            rng: fastrand::Rng::with_seed(seed),
            model: CatalogModel::default(),
            offline: None,
            last_port: 9000,
        };
        for _ in 0..INITIAL_INSTANCES_PER_BOARD {
            for board in 0..BOARDS {
                scenario.add_instance(board);
            }
        }
        scenario
    }

    fn online_boards(&self) -> Vec<usize> {
        (0..BOARDS).filter(|board| Some(*board) != self.offline).collect()
    }

    fn wait_until_views_match_model(&self) {
        let online = self.online_boards();
        let expected = self.model.expected_view(&online);
        for board in online {
            until_ok(TIMEOUT, || self.check_board(board, &expected));
        }
    }

    fn check_board(&self, board: usize, expected: &View) -> TestResult<()> {
        // The health checks would otherwise fill the listeners' backlogs.
        for listener in self.model.instances.iter().flat_map(|instance| &instance.listener) {
            while listener.accept().is_ok() {}
        }

        let local = self.model.expected_local_view(board);
        let result = self.catalog(board).check_views(expected, &local);
        result.map_err(|error| format!("{}: {error}", name(board)).into())
    }

    /// Makes a round of changes, each via a random online board.
    fn change_at_random(&mut self) {
        for _ in 0..CHANGES_PER_ROUND {
            let online = self.online_boards();
            let via = self.rng.choice(online).unwrap();
            let Some(index) = self.rng.choice(0..self.model.instances.len()) else {
                self.add_instance(via);
                continue;
            };

            let owner = self.model.instances[index].board;
            match Change::random(&mut self.rng) {
                Change::BreakOrRepair => self.break_or_repair(index),
                // A drain is a replicated key, so any board can set it, even for an offline board.
                Change::ToggleDrain => self.toggle_drain(via, index),
                Change::ToggleBoardDrain => self.toggle_board_drain(via, owner),
                // Only an instance's own board can remove it.
                Change::Remove if self.offline == Some(owner) => self.add_instance(via),
                Change::Remove => self.remove_instance(index),
                Change::Add => self.add_instance(via),
            }
        }
    }

    /// Registers an instance of a random service. It starts undrained, even if it reuses the ID of
    /// a drained instance that was removed.
    fn add_instance(&mut self, board: usize) {
        self.last_port += 1;
        let port = self.last_port;
        let service = self.rng.choice(SERVICES).unwrap();
        let is_default_id_taken =
            self.model.instances.iter().any(|other| other.board == board && other.id == service);
        let id = if is_default_id_taken { format!("Copy:{port}") } else { service.to_owned() };

        let listener = Some(self.listen(board, port));
        // One failed check, run every second, makes the instance unhealthy. The Prometheus view
        // filters by this tag.
        let body = json!({"port": port, "tags": ["v1.2"], "interval": "1s", "failures": 1});
        self.retry_request(
            board,
            "PUT",
            &format!("/services/{service}?id={id}"),
            &body.to_string(),
        );
        self.model.instances.push(TestInstance {
            service,
            id,
            board,
            port,
            listener,
            is_drained: false,
        });

        // Until the instance is listed, a drain could apply to an earlier instance with this ID.
        until_ok(TIMEOUT, || -> TestResult<()> {
            self.catalog(board).services_view()?.get(&port).ok_or("the instance is not listed")?;
            Ok(())
        });
    }

    fn remove_instance(&mut self, index: usize) {
        let TestInstance { service, id, board, .. } = self.model.instances.remove(index);
        self.retry_request(board, "DELETE", &format!("/services/{service}?id={id}"), "");

        // The board deletes the instance's drain in the background. Until then, a crash would keep
        // the drain, and a new drain for this ID would be lost.
        self.wait_until_caught_up(board);
        until_ok(TIMEOUT, || -> TestResult<()> {
            let drains = self.catalog(board).get("/drains")?;
            if items(&drains).any(|drain| drain["board"] == name(board) && drain["id"] == id) {
                return Err(format!("{id} is still drained").into());
            }
            Ok(())
        });
    }

    /// Waits until the board has applied all completed writes, and those that it has proposed. The
    /// put is a barrier: it follows those writes in the Raft log, and a board applies the log in
    /// order before it responds. The key itself means nothing.
    fn wait_until_caught_up(&self, board: usize) {
        self.cluster.put(board, "barrier", "");
    }

    fn break_or_repair(&mut self, index: usize) {
        let TestInstance { board, port, .. } = self.model.instances[index];
        let was_listening = self.model.instances[index].listener.take().is_some();
        eprintln!("port {port}: {}", if was_listening { "closed" } else { "opened" });

        if !was_listening {
            self.model.instances[index].listener = Some(self.listen(board, port));
        }
    }

    fn toggle_drain(&mut self, via: usize, index: usize) {
        let TestInstance { service, id, board, is_drained, .. } = &mut self.model.instances[index];
        *is_drained = !*is_drained;

        let action = if *is_drained { "drain" } else { "undrain" };
        let path = format!("/services/{service}/{action}?board={}&id={id}", name(*board));
        self.retry_request(via, "PUT", &path, "");
    }

    fn toggle_board_drain(&mut self, via: usize, board: usize) {
        self.model.is_board_drained[board] = !self.model.is_board_drained[board];

        let method = if self.model.is_board_drained[board] { "PUT" } else { "DELETE" };
        self.retry_request(via, method, &format!("/drains/{}", name(board)), "");
    }

    fn take_board_offline(&mut self, fault: Fault) {
        let board = self.rng.usize(0..BOARDS);
        eprintln!("{}: {fault:?}", name(board));

        // A board that is partitioned keeps its last view, so no change may still be in flight.
        self.wait_until_caught_up(board);
        self.wait_until_views_match_model();
        self.offline = Some(board);

        match fault {
            Fault::Crash => self.cluster.kill(board),
            Fault::Stop => self.cluster.stop_and_assert_success(board),
            Fault::Partition => {
                for other in self.online_boards() {
                    self.cluster.net().cut_both(board, other);
                }

                // A board that is cut off receives no more health results from the others. So
                // before it answers a lookup, it probes their instances by connecting to them. The
                // probes fail here, which leaves only its own instances healthy.
                let expected = self.model.expected_view(&[board]);
                until_ok(TIMEOUT, || self.check_board(board, &expected));
            }
        }
        // Wait until the remaining boards have a leader.
        self.cluster.leader_among(&self.online_boards());
    }

    fn bring_board_back(&mut self) {
        self.offline = None;
        self.cluster.net().heal_all();
        self.cluster.start_all();
    }

    fn listen(&self, board: usize, port: u16) -> TcpListener {
        let net = self.cluster.net();
        let address = net.address(board, port);

        // A process that another test is starting may briefly hold a copy of the previous socket.
        let listener = until_ok(TIMEOUT, || net.run_inside(board, || TcpListener::bind(address)));
        // `check_board` accepts connections until none is pending, and must not block then.
        listener.set_nonblocking(true).unwrap();
        listener
    }

    /// Repeats a request until it succeeds, because there may be an election.
    fn retry_request(&self, board: usize, method: &str, path: &str, body: &str) {
        eprintln!("{}: {method} {path} {body}", name(board));
        let request = Request { method, ..Request::post(path, body.as_bytes()) };
        until_ok(TIMEOUT, || self.catalog(board).send(&request));
    }

    fn catalog(&self, board: usize) -> CatalogClient {
        CatalogClient {
            http: self.cluster.address(board),
            dns: self.cluster.net().address(board, DNS_PORT),
        }
    }
}
