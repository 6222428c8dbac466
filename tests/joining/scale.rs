//! Measures what clusters of different sizes cost, with more voters or with many learners. Run by
//! hand, because it prints a table and checks nothing:
//!
//! ```text
//! cargo build --release
//! SOLDER_UNDER_TEST=target/release/solder cargo test --test integration what_a_cluster_costs -- --ignored --nocapture
//! ```
//!
//! All members are processes on this machine. They are connected over loopback, and their data is
//! in `TMPDIR`; if that is on a disk, they share it. The clients ask the leader.
//! `CLUSTERS=3,5,3+20` sets the number of voters and learners of each cluster (with `3+20+house`
//! each board has four devices and a service), and `SECONDS_OF_PUTS=..` and `SECONDS_IDLE=..` set
//! how long it measures. It needs root, because `ss` shows the owner of a connection only to root.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use serde_json::json;
use test_support::client::{CallError, Client, b64};
use test_support::cluster::{Cluster, unsigned};
use test_support::program::server_binary;
use test_support::random::env_number;
use test_support::server::{Server, free_address};
use test_support::skip::print_uncaptured;
use test_support::watch::ResumingWatch;

const CLUSTERS: &str = "3,5,7,3+20,3+50,3+100,3+100+house";
const CLIENTS: usize = 16;
const VALUE_BYTES: usize = 128;
/// The number of boards that join at the same time.
const TOGETHER: usize = 10;
const PATIENCE: Duration = Duration::from_secs(120);
/// Time for the work that is left over after a start.
const SETTLING: Duration = Duration::from_secs(10);
/// The unit of the CPU times in `/proc/PID/stat`.
const CPU_TICK: Duration = Duration::from_millis(10);

/// What each board of a house has.
const HOUSE: &str = r#"gpio = "simulated"
devices.lamp = { line = "GPIO17", direction = "output" }
devices.fan = { line = "GPIO18", direction = "output" }
devices.button = { line = "GPIO27" }
devices.door = { line = "GPIO22" }
service.sensor = { port = 5683, udp = true }
"#;

/// Prints a table. It does not check the figures.
#[test]
#[ignore = "a long measurement"]
fn what_a_cluster_costs() {
    let sizes = env::var("CLUSTERS").unwrap_or_else(|_| CLUSTERS.to_owned());
    print_uncaptured(&format!(
        "{} of {}, data in {}",
        sizes,
        server_binary().display(),
        env::temp_dir().display()
    ));
    let rows: Vec<String> = sizes.split(',').map(|size| measure(size).row(size)).collect();
    println!("{HEAD}\n{}", rows.join("\n"));
}

fn measure(size: &str) -> Figures {
    let members = size.trim_end_matches("+house");
    let (voters, learners) = members.split_once('+').unwrap_or((members, "0"));
    let number = |text: &str| text.parse::<usize>().expect("a number");
    let cluster = Fleet::found(number(voters), members != size).grow(number(learners));
    let figures = cluster.measure();
    println!("{HEAD}\n{}", figures.row(size));
    figures
}

/// Voters and learners that have joined by URL. The voters come first in the list.
pub(crate) struct Fleet {
    pub(crate) cluster: Cluster,
    is_house: bool,
    voters: usize,
}

impl Fleet {
    /// Founds a cluster with a token of a discovery service, which ends once the cluster is formed.
    pub(crate) fn found(voters: usize, is_house: bool) -> Fleet {
        let service = Server::new().started();
        let endpoint = service.address().to_string();
        let url =
            solder(&["discovery", "new", "--size", &voters.to_string(), "--endpoints", &endpoint]);
        let mut cluster = Fleet { cluster: Cluster::named(&[]), is_house, voters };
        cluster.launch(voters, &["--discovery", &url, "--voters", &voters.to_string()]);
        cluster.wait_for(voters);
        cluster
    }

    pub(crate) fn grow(mut self, learners: usize) -> Fleet {
        let endpoint = self.cluster.boards[0].address().to_string();
        let url = solder(&["invite", "--role", "replica", "--endpoints", &endpoint]);
        let all = self.voters + learners;
        while self.cluster.boards.len() < all {
            let more = TOGETHER.min(all - self.cluster.boards.len());
            self.launch(more, &["--discovery", &url]);
            self.wait_for(self.cluster.boards.len());
        }
        self
    }

    fn launch(&mut self, count: usize, flags: &[&str]) {
        for _ in 0..count {
            let name = format!("m{}", self.cluster.boards.len());
            let member = self.cluster.add_board(&name);
            let home = self.cluster.dir(member);
            let (name, peers) = (
                format!("--name={name}"),
                format!("--listen-peer-urls=https://{}", free_address()),
            );
            let settings = home.join("solder.toml");
            fs::write(&settings, if self.is_house { HOUSE } else { "" }).expect("room");
            let (settings, dns) = (
                format!("--config-file={}", settings.display()),
                format!("--dns={}", free_address()),
            );
            let all = [&[&name, &peers, &settings, &dns, "--no-mdns"], flags].concat();
            self.cluster.boards[member].set_args(&all);
            self.cluster.spawn(member);
        }
    }

    /// Waits until all members answer, and the list contains `count` members that have started.
    fn wait_for(&mut self, count: usize) {
        let began = Instant::now();
        self.cluster.start_all();
        self.cluster.boards[0].client().retry(PATIENCE, |client| {
            let list = client.call("/v3/cluster/member/list", &json!({}))?;
            let members = list["members"].as_array().into_iter().flatten();
            let (learners, voters): (Vec<_>, Vec<_>) = members
                .filter(|member| member["name"].is_string())
                .partition(|member| member["isLearner"] == true);
            match (voters.len() == self.voters, voters.len() + learners.len() == count) {
                (true, true) => Ok(()),
                _ => Err(CallError::NotSent(format!(
                    "{} voters, {} learners",
                    voters.len(),
                    learners.len()
                ))),
            }
        });
        print_uncaptured(&format!("{count} members after {:?}", began.elapsed()));
    }

    fn measure(&self) -> Figures {
        thread::sleep(SETTLING);
        let place = self.cluster.leader();
        let leader = &self.cluster.boards[place];
        if self.is_house {
            let endpoint = leader.address().to_string();
            let keys = solder(&["get", "", "--prefix", "--keys-only", "--endpoints", &endpoint]);
            let published =
                ["/door/info", "services/sensor/"].map(|part| keys.matches(part).count());
            assert_eq!(published, [self.cluster.boards.len(); 2], "{keys}");
        }
        let time = seconds("SECONDS_IDLE", 60);
        // A minute after the last change, members write down what is committed.
        thread::sleep(seconds("SECONDS_SETTLING", 0));
        let before = self.look();
        thread::sleep(time);
        let mut done: Vec<Done> =
            self.look().iter().zip(&before).map(|(now, before)| now.since(before)).collect();
        let idle = done[place];
        done.drain(..self.voters);
        done.sort_by_key(|learner| learner.traffic.packets);
        let learners_idle = [done.get(done.len() / 2).copied(), done.last().copied()];
        let anonymous_idle = self.anonymous();
        let spread = self.spread(leader);
        let before = self.look();
        let (puts, took) = put_for(leader.address(), seconds("SECONDS_OF_PUTS", 8));
        // Learners may still be behind. Their remaining work is caused by these puts, so it is
        // measured, too.
        self.wait_until_all_have_all(leader);
        let after = self.look();
        let loaded = after[place].since(&before[place]);
        let all_cpu = after.iter().zip(&before).map(|(now, before)| now.cpu - before.cpu).sum();
        assert_eq!(self.cluster.leader(), place, "another one leads now: measure again");
        Figures {
            puts,
            spread,
            took,
            idle,
            learners_idle,
            idle_for: time,
            loaded,
            all_cpu,
            anonymous_idle,
            anonymous: self.anonymous(),
        }
    }

    fn look(&self) -> Vec<Look> {
        let asked = Command::new("ss")
            .arg("-tinpOH")
            .args(["state", "established"])
            .output()
            .expect("ss runs");
        let sockets = String::from_utf8(asked.stdout).expect("text");
        self.cluster.boards.iter().map(|member| Look::at(member, &sockets)).collect()
    }

    /// The median time from a put until the watches on all members have told it.
    fn spread(&self, leader: &Server) -> Duration {
        let mut client = leader.client();
        let first = client.put(b"spread", b"").expect("it serves");
        let watches: Vec<_> = self
            .cluster
            .boards
            .iter()
            .map(|member| ResumingWatch::new(member.address(), b"spread", first))
            .collect();
        let mut times = [(); 21].map(|()| {
            thread::sleep(Duration::from_millis(250));
            let (began, revision) =
                (Instant::now(), client.put(b"spread", b"").expect("it serves"));
            while watches.iter().any(|watch| watch.last_revision() < revision) {
                assert!(began.elapsed() < PATIENCE, "a member never gets revision {revision}");
                thread::sleep(Duration::from_micros(500));
            }
            began.elapsed()
        });
        times.sort_unstable();
        times[times.len() / 2]
    }

    fn wait_until_all_have_all(&self, leader: &Server) {
        let applied = |client: &mut Client| -> Result<u64, CallError> {
            let status = client.call("/v3/maintenance/status", &json!({}))?;
            Ok(unsigned(&status["header"]["revision"]))
        };
        let last = applied(&mut leader.client()).expect("it serves");
        for member in &self.cluster.boards {
            member.client().retry(PATIENCE, |client| match applied(client)? {
                revision if revision >= last => Ok(()),
                revision => Err(CallError::NotSent(format!("at {revision} of {last}"))),
            });
        }
    }

    /// The median for the voters, and the one for the learners.
    fn anonymous(&self) -> (u64, Option<u64>) {
        let median = |members: &[Server]| {
            let mut bytes: Vec<u64> = members
                .iter()
                .map(|member| member.usage().anonymous_bytes().expect("it runs"))
                .collect();
            bytes.sort_unstable();
            bytes.get(bytes.len() / 2).copied()
        };
        let (voters, learners) = self.cluster.boards.split_at(self.voters);
        (median(voters).expect("voters"), median(learners))
    }
}

/// What a process has done up to a moment.
struct Look {
    written_bytes: u64,
    cpu: Duration,
    wakeups: u64,
    /// The key consists of the addresses of both ends, because connections may end and others begin
    /// between two measurements.
    connections: BTreeMap<String, Traffic>,
}

/// The traffic with peers, in both directions.
#[derive(Clone, Copy, Default)]
struct Traffic {
    packets: u64,
    bytes_sent: u64,
}

/// What a process has done between two moments.
#[derive(Clone, Copy)]
struct Done {
    written_bytes: u64,
    cpu: Duration,
    wakeups: u64,
    traffic: Traffic,
}

impl Look {
    fn at(server: &Server, sockets: &str) -> Look {
        Look {
            written_bytes: server.usage().written_bytes(),
            cpu: cpu(server),
            wakeups: server.usage().wakeups(),
            connections: connections(server, sockets),
        }
    }

    fn since(&self, before: &Look) -> Done {
        let mut traffic = Traffic::default();
        for (ends, now) in &self.connections {
            let then = before.connections.get(ends).copied().unwrap_or_default();
            traffic.packets += now.packets - then.packets;
            traffic.bytes_sent += now.bytes_sent - then.bytes_sent;
        }
        Done {
            written_bytes: self.written_bytes - before.written_bytes,
            cpu: self.cpu - before.cpu,
            wakeups: self.wakeups - before.wakeups,
            traffic,
        }
    }
}

fn cpu(server: &Server) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server.pid())).expect("it runs");
    let (_, fields) = stat.rsplit_once(") ").expect("a name in brackets");
    let ticks =
        fields.split(' ').skip(11).take(2).map(|field| field.parse::<u32>().expect("a number"));
    CPU_TICK * ticks.sum()
}

/// The connections with peers. Clients use another port.
fn connections(server: &Server, sockets: &str) -> BTreeMap<String, Traffic> {
    let (owner, clients) = (format!("pid={},", server.pid()), server.address().to_string());
    let lines = sockets.lines().filter(|line| line.contains(&owner) && !line.contains(&clients));
    lines.map(connection).collect()
}

fn connection(line: &str) -> (String, Traffic) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let value = |name: &str| -> u64 {
        let word = words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix(':'));
        word.map_or(0, |value| value.parse().expect("a number"))
    };
    let traffic =
        Traffic { packets: value("segs_out") + value("segs_in"), bytes_sent: value("bytes_sent") };
    (format!("{} {}", words[2], words[3]), traffic)
}

/// Several clients put values for this time. Gives the number of puts, and how long they took.
fn put_for(address: SocketAddr, time: Duration) -> (u64, Duration) {
    let began = Instant::now();
    let clients: Vec<_> = (0..CLIENTS)
        .map(|client| thread::spawn(move || put_on(address, client, began + time)))
        .collect();
    let puts = clients.into_iter().map(|client| client.join().expect("no panic")).sum();
    (puts, began.elapsed())
}

/// Sends one request after the other on one connection. It does as little work as possible, because
/// the clients share the machine with the members.
fn put_on(address: SocketAddr, client: usize, until: Instant) -> u64 {
    let mut socket = TcpStream::connect(address).expect("it listens");
    socket.set_nodelay(true).expect("a socket");
    let (mut puts, mut answer) = (0, [0; 4096]);
    let value = b64(&[b'v'; VALUE_BYTES]);
    while Instant::now() < until {
        let body = format!(
            r#"{{"key":"{}","value":"{value}"}}"#,
            b64(format!("{client}/{}", puts % 1000).as_bytes())
        );
        let request = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        socket.write_all(request.as_bytes()).expect("it reads");
        let bytes = socket.read(&mut answer).expect("it answers");
        let text = &answer[..bytes];
        assert!(
            text.starts_with(b"HTTP/1.1 200 ") && text.ends_with(b"}"),
            "{}",
            String::from_utf8_lossy(text)
        );
        puts += 1;
    }
    puts
}

struct Figures {
    puts: u64,
    took: Duration,
    spread: Duration,
    loaded: Done,
    all_cpu: Duration,
    idle: Done,
    /// The median by packets, and the busiest.
    learners_idle: [Option<Done>; 2],
    idle_for: Duration,
    anonymous_idle: (u64, Option<u64>),
    anonymous: (u64, Option<u64>),
}

const HEAD: &str = "\
| members | puts/s | leader a put: CPU, bytes, packets | all a put: CPU | to the last board | anonymous, idle: voter, learner | after the puts \
| idle leader: packets/min, wake-ups/min, CPU, bytes written | idle learner | busiest one |\n|---|---|---|---|---|---|---|---|---|---|";

impl Figures {
    fn row(&self, size: &str) -> String {
        let a_put = |cpu: Duration| cpu.as_secs_f64() * 1e6 / self.puts as f64;
        let traffic = self.loaded.traffic;
        format!(
            "| {size} | {:.0} | {:.0} µs, {:.0}, {:.2} | {:.0} µs | {:.1} ms | {} | {} | {} | {} |",
            self.puts as f64 / self.took.as_secs_f64(),
            a_put(self.loaded.cpu),
            traffic.bytes_sent as f64 / self.puts as f64,
            traffic.packets as f64 / self.puts as f64,
            a_put(self.all_cpu),
            self.spread.as_secs_f64() * 1e3,
            megabytes(self.anonymous_idle),
            megabytes(self.anonymous),
            self.a_minute(&self.idle),
            self.learners_idle
                .map(|idle| idle.map_or_else(String::new, |idle| self.a_minute(&idle)))
                .join(" | "),
        )
    }

    fn a_minute(&self, idle: &Done) -> String {
        let minutes = self.idle_for.as_secs_f64() / 60.0;
        let rate = |count: u64| count as f64 / minutes;
        let share = idle.cpu.as_secs_f64() / self.idle_for.as_secs_f64() * 100.0;
        format!(
            "{:.0}, {:.0}, {share:.2} %, {}",
            rate(idle.traffic.packets),
            rate(idle.wakeups),
            idle.written_bytes
        )
    }
}

fn megabytes((voter, learner): (u64, Option<u64>)) -> String {
    let megabytes = |bytes: u64| format!("{:.1}", bytes as f64 / 1e6);
    let learner = learner.map_or_else(String::new, |bytes| format!(", {}", megabytes(bytes)));
    format!("{}{learner} MB", megabytes(voter))
}

fn seconds(name: &str, default: u64) -> Duration {
    Duration::from_secs(env_number(name).unwrap_or(default))
}

/// Runs a command that must succeed, and gives its output.
pub(crate) fn solder(arguments: &[&str]) -> String {
    let ended = Command::new(server_binary())
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("it runs");
    assert!(ended.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&ended.stderr));
    String::from_utf8(ended.stdout).expect("text").trim().to_owned()
}
