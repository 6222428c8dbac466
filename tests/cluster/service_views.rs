//! Adds, drains, breaks and removes instances at random, while boards restart and are cut off.
//! After each round, every view on every board must agree with which instances really respond.
//!
//! Each instance is a real listener with its own port, so a view is a set of ports.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::Srv;
use serde_json::{Value, json};
use test_support::cluster::{Cluster, name};
use test_support::http::{Connection, Request};
use test_support::program::skip_on_etcd;
use test_support::random;
use test_support::wait::{TIMEOUT, until_ok};

const BOARDS: usize = 3;
const SERVICES: [&str; 2] = ["web", "node_exporter"];
const CHANGES_PER_ROUND: usize = 6;
const DNS_PORT: u16 = 8600;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Whether the instance at each port is healthy.
type View = BTreeMap<u16, bool>;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    Stop,
    CutOff,
}

#[test]
fn every_view_agrees_with_the_instances_that_respond() {
    if skip_on_etcd() {
        return;
    }

    for seed in random::seed_range(0..3) {
        eprintln!("to repeat: SEED={seed} cargo test service_views");
        let Some(mut scenario) = Scenario::start(seed) else { return };

        let mut faults = [Fault::Crash, Fault::Stop, Fault::CutOff];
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

struct TestInstance {
    service: &'static str,
    id: String,
    board: usize,
    port: u16,
    /// `None` while the instance is broken.
    listener: Option<TcpListener>,
    is_drained: bool,
}

struct Scenario {
    cluster: Cluster,
    rng: fastrand::Rng,
    instances: Vec<TestInstance>,
    is_board_drained: [bool; BOARDS],
    offline: Option<usize>,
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

    fn change_at_random(&mut self) {
        for _ in 0..CHANGES_PER_ROUND {
            let online = self.online();
            let via = self.rng.choice(online).expect("an online board");
            let Some(position) = self.rng.choice(0..self.instances.len()) else {
                self.add(via);
                continue;
            };

            let owner = self.instances[position].board;
            match self.rng.u8(0..10) {
                0..=2 => self.break_or_repair(position),
                3..=4 => self.toggle_drain(via, position),
                5 => self.toggle_board_drain(via, owner),
                6..=7 if self.offline != Some(owner) => self.remove(position),
                _ => self.add(via),
            }
        }
    }

    /// The default ID is used again after a removal, and must not inherit the drain.
    fn add(&mut self, board: usize) {
        self.last_port += 1;
        let port = self.last_port;
        let service = self.rng.choice(SERVICES).expect("a service");
        let has_default =
            self.instances.iter().any(|other| other.board == board && other.id == service);
        let id = if has_default { format!("Copy:{port}") } else { service.to_owned() };

        let listener = Some(self.listen(board, port));
        let body = json!({"port": port, "tags": ["v1.2"], "interval": "1s", "failures": 1});
        self.change(board, "PUT", &format!("/services/{service}?id={id}"), &body.to_string());
        self.instances.push(TestInstance { service, id, board, port, listener, is_drained: false });

        // A drain must not meet the registration of an earlier instance with this ID.
        until_ok(TIMEOUT, || -> Outcome<()> {
            self.services_view(board)?.get(&port).ok_or("the instance is not listed")?;
            Ok(())
        });
    }

    fn remove(&mut self, position: usize) {
        let TestInstance { service, id, board, .. } = self.instances.remove(position);
        self.change(board, "DELETE", &format!("/services/{service}?id={id}"), "");

        // The board deletes the instance's drain in the background. Until then, a crash would keep
        // the drain, and a new drain for this ID would be lost.
        self.catch_up(board);
        until_ok(TIMEOUT, || -> Outcome<()> {
            let drains = self.get(board, "/drains")?;
            if items(&drains).any(|drain| drain["board"] == name(board) && drain["id"] == id) {
                return Err(format!("{id} is still drained").into());
            }
            Ok(())
        });
    }

    /// Waits until the board has applied all completed writes, and those that it has proposed.
    fn catch_up(&self, board: usize) {
        self.cluster.put(board, "barrier", "");
    }

    fn break_or_repair(&mut self, position: usize) {
        let TestInstance { board, port, .. } = self.instances[position];
        let was_listening = self.instances[position].listener.take().is_some();
        eprintln!("port {port}: {}", if was_listening { "closed" } else { "opened" });

        if !was_listening {
            self.instances[position].listener = Some(self.listen(board, port));
        }
    }

    fn toggle_drain(&mut self, via: usize, position: usize) {
        let TestInstance { service, id, board, is_drained, .. } = &mut self.instances[position];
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

        // A board that is cut off keeps its last view, so no change may still be in flight.
        self.catch_up(board);
        self.wait_for_agreement();
        self.offline = Some(board);

        match fault {
            Fault::Crash => self.cluster.kill(board),
            Fault::Stop => self.cluster.terminate(board),
            Fault::CutOff => {
                for other in self.online() {
                    self.cluster.net().cut_both(board, other);
                }

                // The board can reach only its own instances now.
                let expected = self.expected(|owner| owner == board);
                until_ok(TIMEOUT, || self.check_board(board, &expected));
            }
        }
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
        listener.set_nonblocking(true).expect("a socket option");
        listener
    }

    /// Repeats a request until it succeeds, because there may be an election.
    fn change(&self, board: usize, method: &str, path: &str, body: &str) {
        eprintln!("{}: {method} {path} {body}", name(board));
        let request = Request { method, ..Request::post(path, body.as_bytes()) };
        until_ok(TIMEOUT, || self.send(board, &request));
    }

    fn send(&self, board: usize, request: &Request<'_>) -> Outcome<Vec<u8>> {
        let response = Connection::open(self.cluster.address(board))?.call(request)?;
        if response.status >= 300 {
            return Err(format!("{}: {} {}", request.path, response.status, response.text()).into());
        }
        Ok(response.body)
    }
}

/// The views.
impl Scenario {
    fn wait_for_agreement(&self) {
        let expected = self.expected(|owner| Some(owner) != self.offline);
        for board in self.online() {
            until_ok(TIMEOUT, || self.check_board(board, &expected));
        }
    }

    fn expected(&self, is_reachable: impl Fn(usize) -> bool) -> View {
        let mut view = View::new();
        for instance in &self.instances {
            let responds = instance.listener.is_some() && is_reachable(instance.board);
            let is_drained = instance.is_drained || self.is_board_drained[instance.board];
            view.insert(instance.port, responds && !is_drained);
        }
        view
    }

    fn check_board(&self, board: usize, expected: &View) -> Outcome<()> {
        // The health checks would otherwise fill the listeners' backlogs.
        for listener in self.instances.iter().filter_map(|instance| instance.listener.as_ref()) {
            while listener.accept().is_ok() {}
        }

        let compare = |view: &str, actual: View, expected: &View| -> Outcome<()> {
            if actual != *expected {
                return Err(
                    format!("{view} on {}: {actual:?}, not {expected:?}", name(board)).into()
                );
            }
            Ok(())
        };
        compare("/services", self.services_view(board)?, expected)?;
        compare("Prometheus", self.prometheus_view(board)?, expected)?;
        compare("Consul", self.consul_view(board)?, expected)?;
        compare("status", self.status_view(board)?, expected)?;

        let mut healthy = expected.clone();
        healthy.retain(|_, is_healthy| *is_healthy);
        compare("DNS", self.dns_view(board)?, &healthy)?;

        let own = self.instances.iter().filter(|instance| instance.board == board);
        let own = own.map(|instance| (instance.port, expected[&instance.port])).collect();
        compare("/self", self.self_view(board)?, &own)
    }

    fn get(&self, board: usize, path: &str) -> Outcome<Value> {
        Ok(serde_json::from_slice(&self.send(board, &Request::get(path))?)?)
    }

    fn services_view(&self, board: usize) -> Outcome<View> {
        let services = self.get(board, "/services")?;
        Ok(items(&services).flat_map(items).map(port_and_health).collect())
    }

    fn self_view(&self, board: usize) -> Outcome<View> {
        Ok(items(&self.get(board, "/self/services")?).map(port_and_health).collect())
    }

    fn prometheus_view(&self, board: usize) -> Outcome<View> {
        let mut view = View::new();
        for group in items(&self.get(board, "/prometheus/services?tag=v1.2")?) {
            let is_healthy = group["labels"]["__meta_solder_health"] == "healthy";
            view.insert(port(&group["targets"][0]), is_healthy);
        }
        Ok(view)
    }

    fn consul_view(&self, board: usize) -> Outcome<View> {
        let mut view = View::new();
        for service in SERVICES {
            for entry in items(&self.get(board, &format!("/v1/health/service/{service}?stale"))?) {
                let is_healthy = items(&entry["Checks"]).all(|check| check["Status"] == "passing");
                view.insert(port(&entry["Service"]["Port"]), is_healthy);
            }
        }
        Ok(view)
    }

    /// What `solder status` displays.
    fn status_view(&self, board: usize) -> Outcome<View> {
        let overview = self.get(board, "/page/overview")?;
        let instances = items(&overview["services"]).map(|item| &item["instance"]);
        Ok(instances
            .map(|instance| (port(&instance["place"]), instance["healthy"] == true))
            .collect())
    }

    fn dns_view(&self, board: usize) -> Outcome<View> {
        let server = self.cluster.net().address(board, DNS_PORT);

        let mut view = View::new();
        for service in SERVICES {
            let name = format!("_{}._tcp.solder.internal", service.replace('_', "-"));
            view.extend(srv_ports(server, &name)?.into_iter().map(|port| (port, true)));
        }
        Ok(view)
    }
}

fn srv_ports(server: SocketAddr, name: &str) -> Outcome<BTreeSet<u16>> {
    let mut query = MessageBuilder::new_vec().question();
    query.push((Name::vec_from_str(name)?, Rtype::SRV))?;
    let query = query.finish();

    // TCP, because a UDP response may be truncated. Each message is preceded by its length.
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&[&u16::try_from(query.len())?.to_be_bytes()[..], &query].concat())?;

    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut response)?;

    let response = Message::from_octets(response)?;
    let mut ports = BTreeSet::new();
    for record in response.answer()?.limit_to::<Srv<_>>() {
        ports.insert(record?.data().port());
    }
    Ok(ports)
}

/// The elements of an array, or the values of an object.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    let fields = value.as_object().into_iter().flat_map(|object| object.values());
    value.as_array().into_iter().flatten().chain(fields)
}

fn port_and_health(instance: &Value) -> (u16, bool) {
    (port(&instance["port"]), instance["healthy"] == true)
}

/// Reads a port from a number, or from an address such as `10.77.0.1:9001`.
fn port(value: &Value) -> u16 {
    match value.as_str() {
        Some(address) => address.parse::<SocketAddr>().expect("an address").port(),
        None => serde_json::from_value(value.clone()).expect("a port"),
    }
}
