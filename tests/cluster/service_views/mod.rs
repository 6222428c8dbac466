//! A random test of the service catalog. It adds, drains, breaks and removes instances, while
//! boards crash, stop or are partitioned from the others.
//!
//! Each instance is a real listener with its own port. A *view* is one of the ways to list
//! instances, such as DNS or Consul's API. After each round of changes, every view on every online
//! board must report an instance as healthy exactly if it accepts connections and is not drained.
//! An instance on an offline board stays listed, as unhealthy.
//!
//! A *service* is a named program, and an *instance* is one port at which it runs on a board. Each
//! of the three boards is a real server in its own network namespace, and health-checks its own
//! instances. *Draining* takes an instance or a whole board out of service, although it still runs.
//! A `View` maps each instance's port to whether it is healthy.

mod views;

use std::error::Error;
use std::net::TcpListener;

use serde_json::json;
use test_support::cluster::{Cluster, name};
use test_support::http::Request;
use test_support::program::skip_on_etcd;
use test_support::random;
use test_support::wait::{TIMEOUT, until_ok};

use self::views::{CatalogClient, View, items};

const BOARDS: usize = 3;
const SERVICES: [&str; 2] = ["web", "node_exporter"];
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
fn every_view_agrees_with_the_instances_that_respond() {
    if skip_on_etcd() {
        return;
    }

    for seed in random::seeds(0..3) {
        let Some(mut scenario) = Scenario::start(seed) else { return };

        let mut faults = [Fault::Crash, Fault::Stop, Fault::Partition];
        scenario.rng.shuffle(&mut faults);
        for fault in faults {
            scenario.change_at_random();
            scenario.wait_for_agreement();

            scenario.take_board_offline(fault);
            scenario.change_at_random();
            scenario.wait_for_agreement();

            scenario.bring_board_back();
            scenario.wait_for_agreement();
        }
    }
}

/// An instance of a service.
struct TestInstance {
    service: &'static str,
    /// Tells the instances on one board apart.
    id: String,
    board: usize,
    port: u16,
    /// `None` while the instance is broken.
    listener: Option<TcpListener>,
    is_drained: bool,
}

/// The cluster, and a model of what its catalog should contain.
struct Scenario {
    cluster: Cluster,
    rng: fastrand::Rng,
    instances: Vec<TestInstance>,
    is_board_drained: [bool; BOARDS],
    /// The board that is crashed, stopped or partitioned. At most one is at a time.
    offline: Option<usize>,
    /// The newest instance's port. Ports are never reused, so a port identifies an instance.
    last_port: u16,
}

/// Changes and faults.
impl Scenario {
    fn start(seed: u64) -> Option<Scenario> {
        let mut cluster = Cluster::in_namespaces(BOARDS)?;
        cluster.flags.extend([format!("--dns=0.0.0.0:{DNS_PORT}"), "--no-mdns".to_owned()]);

        let mut scenario = Scenario {
            cluster: cluster.bootstrap(),
            rng: fastrand::Rng::with_seed(seed),
            instances: Vec::new(),
            is_board_drained: [false; BOARDS],
            offline: None,
            last_port: 9000,
        };
        for board in (0..BOARDS).cycle().take(3 * BOARDS) {
            scenario.add(board);
        }
        Some(scenario)
    }

    fn online(&self) -> Vec<usize> {
        (0..BOARDS).filter(|board| Some(*board) != self.offline).collect()
    }

    /// Makes a round of changes, each via a random online board.
    fn change_at_random(&mut self) {
        for _ in 0..CHANGES_PER_ROUND {
            let online = self.online();
            let via = self.rng.choice(online).unwrap();
            let Some(index) = self.rng.choice(0..self.instances.len()) else {
                self.add(via);
                continue;
            };

            let owner = self.instances[index].board;
            match self.rng.u8(0..10) {
                0..=2 => self.break_or_repair(index),
                3..=4 => self.toggle_drain(via, index),
                5 => self.toggle_board_drain(via, owner),
                // Only an instance's own board can remove it. A drain is a replicated key, so any
                // board can set it, even for an offline board.
                6..=7 if self.offline != Some(owner) => self.remove(index),
                _ => self.add(via),
            }
        }
    }

    /// Registers an instance of a random service. Its ID is the name of the service if that is free
    /// on the board, and otherwise is made unique with the port. So an ID is used again after a
    /// removal. Solder stores a drain as a separate key, named by the board and the ID, and deletes
    /// that key when the instance is removed. The new instance must therefore start undrained.
    fn add(&mut self, board: usize) {
        self.last_port += 1;
        let port = self.last_port;
        let service = self.rng.choice(SERVICES).unwrap();
        let has_default =
            self.instances.iter().any(|other| other.board == board && other.id == service);
        let id = if has_default { format!("Copy:{port}") } else { service.to_owned() };

        let listener = Some(self.listen(board, port));
        // One failed check, run every second, makes the instance unhealthy. The Prometheus view
        // filters by this tag.
        let body = json!({"port": port, "tags": ["v1.2"], "interval": "1s", "failures": 1});
        self.change(board, "PUT", &format!("/services/{service}?id={id}"), &body.to_string());
        self.instances.push(TestInstance { service, id, board, port, listener, is_drained: false });

        // Until the instance is listed, a drain could apply to an earlier instance with this ID.
        until_ok(TIMEOUT, || -> TestResult<()> {
            self.catalog(board).services_view()?.get(&port).ok_or("the instance is not listed")?;
            Ok(())
        });
    }

    fn remove(&mut self, index: usize) {
        let TestInstance { service, id, board, .. } = self.instances.remove(index);
        self.change(board, "DELETE", &format!("/services/{service}?id={id}"), "");

        // The board deletes the instance's drain in the background. Until then, a crash would keep
        // the drain, and a new drain for this ID would be lost.
        self.catch_up(board);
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
    fn catch_up(&self, board: usize) {
        self.cluster.put(board, "barrier", "");
    }

    fn break_or_repair(&mut self, index: usize) {
        let TestInstance { board, port, .. } = self.instances[index];
        let was_listening = self.instances[index].listener.take().is_some();
        eprintln!("port {port}: {}", if was_listening { "closed" } else { "opened" });

        if !was_listening {
            self.instances[index].listener = Some(self.listen(board, port));
        }
    }

    fn toggle_drain(&mut self, via: usize, index: usize) {
        let TestInstance { service, id, board, is_drained, .. } = &mut self.instances[index];
        *is_drained = !*is_drained;

        let action = if *is_drained { "drain" } else { "undrain" };
        let path = format!("/services/{service}/{action}?board={}&id={id}", name(*board));
        self.change(via, "PUT", &path, "");
    }

    fn toggle_board_drain(&mut self, via: usize, board: usize) {
        self.is_board_drained[board] = !self.is_board_drained[board];

        let method = if self.is_board_drained[board] { "PUT" } else { "DELETE" };
        self.change(via, method, &format!("/drains/{}", name(board)), "");
    }

    fn take_board_offline(&mut self, fault: Fault) {
        let board = self.rng.usize(0..BOARDS);
        eprintln!("{}: {fault:?}", name(board));

        // A board that is partitioned keeps its last view, so no change may still be in flight.
        self.catch_up(board);
        self.wait_for_agreement();
        self.offline = Some(board);

        match fault {
            Fault::Crash => self.cluster.kill(board),
            Fault::Stop => self.cluster.stop_and_assert_success(board),
            Fault::Partition => {
                for other in self.online() {
                    self.cluster.net().cut_both(board, other);
                }

                // A board that is cut off receives no more health results from the others. So
                // before it answers a lookup, it probes their instances by connecting to them. The
                // probes fail here, which leaves only its own instances healthy.
                let expected = self.expected(|owner| owner == board);
                until_ok(TIMEOUT, || self.check_board(board, &expected));
            }
        }
        // Wait until the remaining boards have a leader.
        self.cluster.leader_among(&self.online());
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
    fn change(&self, board: usize, method: &str, path: &str, body: &str) {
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

/// Comparing the views with the model.
impl Scenario {
    fn wait_for_agreement(&self) {
        let expected = self.expected(|owner| Some(owner) != self.offline);
        for board in self.online() {
            until_ok(TIMEOUT, || self.check_board(board, &expected));
        }
    }

    /// Returns the correct view for a board that can reach these boards. `is_reachable` takes the
    /// index of an instance's board. The drain of an instance and the drain of its board are
    /// independent, and either makes the instance unhealthy.
    fn expected(&self, is_reachable: impl Fn(usize) -> bool) -> View {
        let mut view = View::new();
        for instance in &self.instances {
            let responds = instance.listener.is_some() && is_reachable(instance.board);
            let is_drained = instance.is_drained || self.is_board_drained[instance.board];
            view.insert(instance.port, responds && !is_drained);
        }
        view
    }

    fn check_board(&self, board: usize, expected: &View) -> TestResult<()> {
        // The health checks would otherwise fill the listeners' backlogs.
        for listener in self.instances.iter().filter_map(|instance| instance.listener.as_ref()) {
            while listener.accept().is_ok() {}
        }

        // DNS lists only healthy instances, and `/self` lists only the board's own instances.
        let mut healthy = expected.clone();
        healthy.retain(|_, is_healthy| *is_healthy);
        let mut local = View::new();
        for instance in self.instances.iter().filter(|instance| instance.board == board) {
            local.insert(instance.port, expected[&instance.port]);
        }

        let catalog = self.catalog(board);
        for (view, actual, expected) in [
            ("/services", catalog.services_view()?, expected),
            ("Prometheus", catalog.prometheus_view()?, expected),
            ("Consul", catalog.consul_view()?, expected),
            ("status", catalog.status_view()?, expected),
            ("DNS", catalog.dns_view()?, &healthy),
            ("/self", catalog.self_view()?, &local),
        ] {
            if actual != *expected {
                let board = name(board);
                return Err(format!("{view} on {board}: {actual:?}, not {expected:?}").into());
            }
        }
        Ok(())
    }
}
