//! Runs every handle of the client through the same list of faults. Each handle must recover or
//! report an error within `LIMIT`.
//!
//! Three boards are on a simulated LAN. The program names only `n1`, which most faults hit. Its
//! lamp is on `n3`, and the test makes its changes there.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};
use std::{env, future, mem, thread};

use futures_lite::{Stream, StreamExt as _};
use smol::Task;
use smol::channel::Receiver;
use solder_client::{
    Change, Client, DeviceEvent, Error, Health, Lease, Lock, Registration, ServiceInstance,
};
use test_support::fault::Network;
use test_support::{require, runtime, wait};

use super::examples::spawn_example;
use super::{finish, ok};
use crate::cluster::joining::fixture::{CLIENT_PORT, LanFixture, Voters};
use crate::devices::fixture::set_config;

/// The manual says about ten seconds. The rest allows for a busy test machine.
const LIMIT: Duration = Duration::from_secs(30);

/// Of the lease and the lock.
const TTL: Duration = Duration::from_secs(20);

const CONFIG: &str = "
max-connections = 32
gpio = 'simulated'
devices.lamp = { line = 'GPIO17', direction = 'output' }
";

type Fault = fn(&mut Scenario);

const FAULTS: [(&str, Fault); 9] = [
    ("killed", |it| it.survives(|lan| lan.kill(0))),
    ("frozen", |it| it.survives(|lan| lan.pause(0))),
    ("cut-off", |it| it.survives(|lan| lan.isolate(0))),
    ("busy", Scenario::busy_boards),
    ("slow", Scenario::slow_link),
    ("new-addresses", Scenario::new_addresses),
    ("revoked-token", Scenario::revoked_token),
    ("restore", Scenario::restore),
    ("another-ca", Scenario::another_ca),
];

/// Each fault gets a process, because the client's background thread stays in the network of the
/// test that has started it.
#[test]
#[ignore = "needs root"]
fn every_handle_recovers_or_reports_an_error() {
    let chosen =
        FAULTS.iter().find(|(name, _)| env::args().any(|it| it == format!("fault={name}")));
    if let Some((_, fault)) = chosen {
        return fault(&mut Scenario::start());
    }

    require::solder();
    Network::require_prerequisites();
    for batch in FAULTS.chunks(5) {
        let runs = batch.iter().map(|(name, _)| (name, spawn_example(&format!("fault={name}"))));
        for (name, process) in Vec::from_iter(runs) {
            let output = process.wait_within(10 * wait::TIMEOUT);
            assert!(output.stdout.contains("1 passed"), "{name}: {}", output.stderr);
        }
    }
}

/// A follower that is polled all the time, as in a program.
struct Polled<T> {
    results: Receiver<Result<T, Error>>,
    health: Health,
}

impl<T: Send + 'static> Polled<T> {
    fn new(health: Health, stream: impl Stream<Item = Result<T, Error>> + Send + 'static) -> Self {
        let (sender, results) = smol::channel::unbounded();
        smol::spawn(stream.for_each(move |result| drop(sender.try_send(result)))).detach();
        Polled { results, health }
    }

    async fn wait_for(&self, is_expected: impl Fn(T) -> bool) {
        while !is_expected(self.results.recv().await.unwrap().unwrap()) {}
    }

    /// Returns the error with which the stream ends.
    async fn end(&self) -> Error {
        let mut last = None;
        while let Ok(result) = self.results.recv().await {
            last = result.err();
        }
        last.expect("the stream has ended with an error")
    }
}

struct Scenario {
    client: Client,
    keys: Polled<Change>,
    lamp: Polled<DeviceEvent>,
    databases: Polled<Vec<ServiceInstance>>,
    lease: Lease,
    lock: Option<Lock>,
    waiting_lock: Task<Result<Lock, Error>>,
    registration: Registration,
    /// When the fault began, or when a cluster that was down had started again.
    since: Instant,
    invite_url: String,
    lan: LanFixture,
}

impl Scenario {
    fn start() -> Scenario {
        let mut lan = LanFixture::with_boards(3);
        for board in &mut lan.boards {
            set_config(board, CONFIG);
            board.use_real_time();
        }
        let invite_url = lan.start_first_board_and_invite(&[]);
        lan.spawn_joining(1..3, &invite_url);
        lan.assert_one_healthy_cluster(Voters(3));
        lan.move_leader_to(1);

        let cli = lan.cli(0).current_dir(&lan.scratch);
        cli.retry("access new app --token-file token --ca-file ca.crt");
        cli.retry("gpio set n3/lamp off");
        cli.ok(format!("snapshot save backup --with-authority={}", lan.data_dir(0).display()));

        let file = |name| lan.scratch.path().join(name);
        let builder = Client::builder().token_file(file("token")).ca_file(file("ca.crt"));
        let client = ok(builder.connect(lan.ip(0).to_string()));
        let keys = client.kv().follow_prefix("app/");
        let lamp = client.device("n3/lamp").follow();
        let databases = client.services().follow("db");
        let lock = ok(client.lock("pump", TTL));
        let waiter = client.clone();

        let scenario = Scenario {
            keys: Polled::new(keys.health(), keys),
            lamp: Polled::new(lamp.health(), lamp),
            databases: Polled::new(databases.health(), databases),
            lease: ok(client.lease(TTL)),
            lock: Some(lock),
            waiting_lock: smol::spawn(async move { waiter.lock("pump", TTL).await }),
            registration: ok(client.services().register("web", 8080)),
            since: Instant::now(),
            client,
            invite_url,
            lan,
        };
        ok(scenario.client.kv().put_with_lease("app/alive", "yes", &scenario.lease));
        finish(scenario.keys.wait_for(|change| is_put(&change, "app/alive")));
        finish(scenario.lamp.wait_for(|_| true));
        finish(scenario.databases.wait_for(|_| true));
        scenario
    }

    #[track_caller]
    fn in_time<T>(&self, what: &str, work: impl Future<Output = T>) -> T {
        let time_left = LIMIT.saturating_sub(self.since.elapsed());
        let result = async_io::block_on(runtime::within(time_left, what, work));
        eprintln!("{what} after {:.1?}", self.since.elapsed());
        result
    }

    fn lock(&self) -> &Lock {
        self.lock.as_ref().unwrap()
    }

    fn survives(&mut self, fault: impl FnOnce(&mut LanFixture)) {
        fault(&mut self.lan);
        self.since = Instant::now();
        self.assert_followers_and_calls_work();
        self.assert_lease_and_lock_are_kept();
    }

    fn assert_followers_and_calls_work(&self) {
        let cli = self.lan.cli(2);
        cli.retry("put app/changed 1");
        cli.retry("gpio set n3/lamp on");
        cli.retry("service add db --port 5432 --check off");

        let is_on = |event| matches!(event, DeviceEvent::State(it) if it.is_on() == Some(true));
        self.in_time("the key", self.keys.wait_for(|change| is_put(&change, "app/changed")));
        self.in_time("the lamp", self.lamp.wait_for(is_on));
        self.in_time("the service", self.databases.wait_for(|instances| instances.len() == 1));

        let lamp = self.client.device("n3/lamp");
        self.in_time("a command", lamp.off()).unwrap();
        assert_eq!(self.in_time("a state", lamp.state()).unwrap().is_on(), Some(false));
        self.in_time("a write", self.client.kv().put("app/written", "1")).unwrap();

        let mut servers = self.client.services().follow("web");
        self.in_time("the registration", async {
            while servers.next().await.unwrap().is_empty() {}
        });
        for health in self.health_of_followers().into_iter().chain([&self.registration.health()]) {
            self.in_time("good health", health.recovered());
        }
    }

    fn health_of_followers(&self) -> [&Health; 3] {
        [&self.keys.health, &self.lamp.health, &self.databases.health]
    }

    fn assert_lease_and_lock_are_kept(&mut self) {
        // Only renewals can have kept them, and the registration, for this long.
        thread::sleep((TTL + TTL / 10).saturating_sub(self.since.elapsed()));
        assert!(ok(self.client.kv().get("app/alive")).is_some());
        assert_eq!(ok(self.client.services().resolve("web")).len(), 1);
        assert!(self.lock().is_held() && !self.waiting_lock.is_finished());

        self.since = Instant::now();
        let lock = self.lock.take().unwrap();
        self.in_time("the release", lock.unlock()).unwrap();
        assert!(self.end_of_wait().unwrap().is_held());
    }

    fn end_of_wait(&mut self) -> Result<Lock, Error> {
        let waiting = mem::replace(&mut self.waiting_lock, smol::spawn(future::pending()));
        self.in_time("the waiting lock", waiting)
    }

    fn assert_every_handle_fails(&mut self, is_expected: impl Fn(&Error) -> bool) {
        let registration = self.registration.health();
        let registration_fails = async {
            while registration.failing().await.is_transient() {
                async_io::Timer::after(Duration::from_millis(100)).await;
            }
            registration.failing().await
        };

        for error in [
            self.in_time("the key", self.keys.end()),
            self.in_time("the lamp", self.lamp.end()),
            self.in_time("the service", self.databases.end()),
            self.in_time("the lease", self.lease.lost()),
            self.in_time("the lock", self.lock().lost()),
            self.in_time("the registration", registration_fails),
            self.in_time("a command", self.client.device("n3/lamp").on()).unwrap_err(),
            self.end_of_wait().unwrap_err(),
        ] {
            assert!(is_expected(&error) && !error.is_transient(), "{error:?}");
            assert!(!error.may_have_applied(), "{error:?}");
        }
    }

    /// The followers must leave `n1`, but the other boards have no free connection.
    fn busy_boards(&mut self) {
        let others = [1, 2].map(|board| self.lan.net().run_inside(board, take_all_connections));
        self.lan.kill(0);

        self.since = Instant::now();
        for health in self.health_of_followers() {
            assert!(self.in_time("bad health", health.failing()).is_transient());
        }
        self.survives(|_| drop(others));
    }

    /// A page of eight of these values takes longer than the timeout of a call.
    fn slow_link(&mut self) {
        for number in 0..8 {
            self.lan.put(2, &format!("files/{number}"), &"x".repeat(100_000));
        }
        self.survives(|lan| lan.net().limit_bandwidth(0, "1mbit"));

        self.since = Instant::now();
        let files = self.client.kv().follow_prefix("files/");
        let values = files.take_while(|change| change != &Ok(Change::Synced)).count();
        assert_eq!(self.in_time("the large values", values), 8);
    }

    /// In the end, none of the addresses works that the client knew at first.
    fn new_addresses(&mut self) {
        for (board, address) in [(1, [10, 77, 0, 52]), (2, [10, 77, 0, 53])] {
            let address = Ipv4Addr::from(address);
            self.lan.move_board(board, address);
            self.lan.assert_one_healthy_cluster(Voters(3));
            wait::until("the client has learned the address", || {
                format!("{:?}", self.client).contains(&address.to_string())
            });
        }
        self.survives(|lan| lan.kill(0));
    }

    fn revoked_token(&mut self) {
        self.lan.cli(2).ok("access revoke app");

        self.since = Instant::now();
        self.assert_every_handle_fails(Error::is_denied);
    }

    /// The backup is older than all handles.
    fn restore(&mut self) {
        self.wipe_all_boards();
        let data_dir = self.lan.data_dir(0);
        let restore = format!("snapshot restore backup --with-authority --data-dir {data_dir:?}");
        self.lan.cli(0).current_dir(&self.lan.scratch).ok(restore);
        self.lan.restart(0);
        self.lan.join(2, &self.invite_url);

        self.since = Instant::now();
        let is_deleted = |change| matches!(change, Change::Delete(it) if it.key() == b"app/alive");
        self.in_time("the lost key", self.keys.wait_for(is_deleted));
        self.assert_followers_and_calls_work();
        assert_eq!(self.in_time("the lease", self.lease.lost()), Error::LeaseLost);
        assert_eq!(self.in_time("the lock", self.lock().lost()), Error::LockLost);
        assert!(self.end_of_wait().unwrap().is_held());
    }

    fn another_ca(&mut self) {
        self.wipe_all_boards();
        self.lan.start_first_board_and_invite(&[]);
        self.lan.cli(0).ok("access new app");

        self.since = Instant::now();
        // The lock may have expired first.
        self.assert_every_handle_fails(|error| {
            *error == Error::LockLost || error.to_string().contains("another CA")
        });
    }

    fn wipe_all_boards(&mut self) {
        self.lan.kill_all();
        for board in self.lan.all() {
            self.lan.wipe(board);
        }
    }
}

fn is_put(change: &Change, key: &str) -> bool {
    matches!(change, Change::Put(entry) if entry.key() == key.as_bytes())
}

/// Opens watches on this machine's board until it rejects one.
fn take_all_connections() -> Vec<TcpStream> {
    let mut watches = Vec::new();
    for _ in 0..100 {
        let mut watch = TcpStream::connect((Ipv4Addr::LOCALHOST, CLIENT_PORT)).unwrap();
        watch.write_all(b"GET /kv/other?watch HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();

        let mut status_line = [0; 12];
        watch.read_exact(&mut status_line).unwrap();
        if status_line.ends_with(b"503") {
            return watches;
        }
        watches.push(watch);
    }
    panic!("the board has no limit on connections");
}
