//! A private network: a network namespace for each member, and a hub for the clients, joined by a
//! bridge.
//!
//! ```text
//!   hub 10.77.0.254 --bridge--+-- wire1 ==veth== eth0 10.77.0.1  member 1
//!                             +-- wire2 ==veth== eth0 10.77.0.2  member 2
//! ```
//!
//! The addresses are the same in every test, because nothing outside sees this network. The
//! hardware addresses of the others are set in each member's neighbour table, not looked up with
//! ARP. To cut the way from one member to another, the sender's table gets an address that no card
//! has: whatever it sends there is lost silently, while the opposite direction still works. When a
//! wire is unplugged, the member's card reports it, as a real one does.
//!
//! A board (`runner_of_board`) has more of its own: a host name, a `/sys` that shows only its own
//! network card, and names of hosts.
//!
//! Everything is removed together with `Network`. What a killed test has left behind is removed by the
//! next test.

use std::fs::{self, File};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::skip;

const NETNS: &str = "/run/netns";
const HUB: &str = "hub";
const NOBODY: &str = "02:00:00:00:ff:ff";
const PREFIX: &str = "solder";

/// `ip netns exec` mounts the files of this folder, which has a subfolder for each namespace, over
/// those in `/etc`.
const ETC: &str = "/etc/netns";

/// A shell command that sets the host name, which only a namespace of its own sees, and then runs
/// the rest of its arguments.
const NAMED: &str = "echo \"$1\" > /proc/sys/kernel/hostname && shift && exec \"$@\"";

/// Members are counted from 0, as everywhere in these tests.
pub struct Network {
    name: String,
    addresses: Vec<IpAddr>,
}

impl Network {
    /// Returns whether the test can create networks, and skips it if not. Call it in the test's own
    /// thread, which has the test's name.
    pub fn is_available() -> bool {
        skip::require_root("for network namespaces")
            && skip::require_programs(&["ip", "nsenter", "unshare"])
    }

    /// Creates the network, and moves this thread to the hub, together with all threads and
    /// processes that it starts later. If that is not possible on this machine, it says so and
    /// gives `None`.
    pub fn create(members: usize) -> Option<Network> {
        static LAID: AtomicU32 = AtomicU32::new(0);
        if !Network::is_available() {
            return None;
        }
        remove_orphans();
        let number = LAID.fetch_add(1, Ordering::Relaxed);
        let net = Network {
            name: format!("{PREFIX}-{}-{number}", std::process::id()),
            addresses: (0..members).map(|member| first_address(member).into()).collect(),
        };
        if let Err(why) = net.build() {
            skip::unsupported(&format!("the kernel provides no network namespaces: {why}"));
            return None;
        }
        enter(&Path::new(NETNS).join(net.space(HUB)));
        Some(net)
    }

    fn build(&self) -> Result<(), String> {
        ip(&format!("netns add {}", self.space(HUB)))?;
        self.hub("link add name switch type bridge")?;
        self.hub("address add 10.77.0.254/24 dev switch")?;
        self.hub("link set switch up")?;
        (0..self.addresses.len()).try_for_each(|member| self.build_member(member))?;
        (0..self.addresses.len()).try_for_each(|member| self.introduce(member))
    }

    fn build_member(&self, member: usize) -> Result<(), String> {
        let (space, wire) = (self.space_of(member), wire(member));
        ip(&format!("netns add {space}"))?;
        let mac = mac(member);
        self.hub(&format!(
            "link add name {wire} type veth peer name eth0 address {mac} netns {space}"
        ))?;
        self.hub(&format!("link set {wire} master switch up"))?;
        self.at(member, "link set lo up")?;
        self.at(member, &format!("address add {}/24 dev eth0", self.addresses[member]))?;
        self.at(member, "link set eth0 up")
    }

    /// Writes the addresses of all other members into the member's neighbour table.
    fn introduce(&self, member: usize) -> Result<(), String> {
        let tell = |to: usize| format!("neighbour replace {}\n", self.neighbour(to, &mac(to)));
        let told: String = self.others(member).map(tell).collect();
        self.run_inside(member, || feed(&["-batch", "-"], &told))
    }

    pub fn address(&self, member: usize, port: u16) -> SocketAddr {
        (self.addresses[member], port).into()
    }

    /// Gives the member another address, as a router may do. The member's old address and its
    /// routes are gone.
    pub fn change_address(&mut self, member: usize, address: Ipv4Addr) {
        let [a, b, c, _] = address.octets();
        // The address may exist already.
        let _ = self.hub(&format!("address add {a}.{b}.{c}.254/24 dev switch"));
        self.addresses[member] = address.into();
        self.at(member, "address flush dev eth0 scope global").expect("it has eth0");
        self.at(member, &format!("address add {address}/24 dev eth0")).expect("it has eth0");
        (0..self.addresses.len())
            .for_each(|member| self.introduce(member).expect("there are such neighbours"));
    }

    /// Moves the member to an IPv6 network without IPv4 addresses and without a router. False if
    /// the kernel has no IPv6.
    pub fn switch_to_ipv6(&mut self, member: usize) -> bool {
        let last = u16::try_from(member + 1).expect("few members");
        let address = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, last);
        self.at(member, "-4 address flush dev eth0").expect("it has eth0");
        // `nodad` skips the search for duplicate addresses, which would take time.
        let is_made = self.at(member, &format!("address add {address}/64 dev eth0 nodad")).is_ok();
        self.addresses[member] = address.into();
        is_made && (0..self.addresses.len()).all(|member| self.introduce(member).is_ok())
    }

    /// Gives the member another network card, on a network without other hosts.
    pub fn add_isolated_interface(&self, member: usize, card: &str, address: Ipv4Addr) {
        for change in [
            format!("link add name {card} type veth peer name {card}-far"),
            format!("link set {card}-far up"),
            format!("link set {card} up"),
            format!("address add {address}/24 dev {card}"),
        ] {
            self.at(member, &change).expect("root may");
        }
    }

    /// Joins two members by a wire of their own, with a card of this name and these addresses at
    /// its ends.
    pub fn link_directly(&self, members: [usize; 2], card: &str, addresses: [Ipv4Addr; 2]) {
        let far = self.space_of(members[1]);
        self.at(
            members[0],
            &format!("link add name {card} type veth peer name {card} netns {far}"),
        )
        .expect("root may");
        for (member, address) in members.into_iter().zip(addresses) {
            self.at(member, &format!("address add {address}/24 dev {card}")).expect("it was made");
            self.at(member, &format!("link set {card} up")).expect("it was made");
        }
    }

    /// Adds a default route. Nothing is reachable through it.
    pub fn add_default_route(&self, member: usize) {
        let IpAddr::V4(address) = self.addresses[member] else { panic!("there is no such way") };
        let [a, b, c, _] = address.octets();
        self.at(member, &format!("route replace default via {a}.{b}.{c}.254"))
            .expect("the hub is there");
    }

    /// The words to put before a command to run it as on a separate board with this host name. It
    /// shares only the files with this machine.
    pub fn board_wrapper(&self, member: usize, host: &str) -> Vec<String> {
        let words = [
            "ip",
            "netns",
            "exec",
            &self.space_of(member),
            "unshare",
            "-u",
            "sh",
            "-c",
            NAMED,
            "sh",
            host,
        ];
        words.map(str::to_owned).into()
    }

    /// Sets the names that the member's resolver knows, as lines such as `10.0.0.1 name`. The first
    /// call takes effect with the member's next process, and later calls at once.
    pub fn set_hosts_file(&self, member: usize, hosts: &str) {
        let folder = self.etc(member);
        fs::create_dir_all(&folder).expect("root may");
        // The file must be written in place, not replaced, because this very file is mounted over
        // `/etc/hosts`.
        fs::write(folder.join("hosts"), format!("127.0.0.1 localhost\n{hosts}")).expect("root may");
        fs::write(folder.join("resolv.conf"), "").expect("root may");
    }

    /// From the member's next process on, each look-up of a name waits for a name server that is
    /// gone, before the files are read.
    pub fn break_name_server(&self, member: usize) {
        let folder = self.etc(member);
        fs::write(folder.join("nsswitch.conf"), "hosts: dns files\n").expect("root may");
        // Packets to other networks end at the hub.
        fs::write(folder.join("resolv.conf"), "nameserver 10.250.0.1\n").expect("root may");
    }

    /// Adds a second network card with a hardware address that other boards may have, too. Nothing
    /// is connected to it.
    pub fn add_interface_with_mac(&self, member: usize, mac: &str) {
        let cards = format!("link add name card0 address {mac} type veth peer name card1");
        self.at(member, &cards).expect("root may");
    }

    /// Runs a function in the member's network namespace, in a thread of its own.
    pub fn run_inside<T: Send>(&self, member: usize, work: impl FnOnce() -> T + Send) -> T {
        inside(&self.namespace(member), work)
    }

    /// The file of the member's network namespace.
    pub fn namespace(&self, member: usize) -> PathBuf {
        Path::new(NETNS).join(self.space_of(member))
    }

    /// The words to put before a command to run it in the member's network namespace.
    pub fn wrapper(&self, member: usize) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net={}", self.namespace(member).display())]
    }

    /// From now on, whatever `from` sends to `to` is lost.
    pub fn cut(&self, from: usize, to: usize) {
        self.point(from, to, NOBODY);
    }

    pub fn cut_both(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    pub fn heal(&self, from: usize, to: usize) {
        self.point(from, to, &mac(to));
    }

    fn point(&self, from: usize, to: usize, mac: &str) {
        let change = format!("neighbour replace {}", self.neighbour(to, mac));
        self.at(from, &change).expect("there is such a neighbour");
    }

    fn neighbour(&self, member: usize, mac: &str) -> String {
        format!("{} lladdr {mac} dev eth0 nud permanent", self.addresses[member])
    }

    /// Unplugs the member's wire: neither members nor clients can reach it.
    pub fn unplug(&self, member: usize) {
        self.hub(&format!("link set {} down", wire(member))).expect("there is such a wire");
    }

    pub fn plug(&self, member: usize) {
        self.hub(&format!("link set {} up", wire(member))).expect("there is such a wire");
    }

    /// Limits the rate at which the member sends. False if the kernel does not support it.
    pub fn limit_bandwidth(&self, member: usize, rate: &str) -> bool {
        let line = format!("qdisc replace dev eth0 root tbf rate {rate} burst 16kb latency 400ms");
        run("tc", &format!("-n {} {line}", self.space_of(member))).is_ok()
    }

    /// Delays what the member sends, and loses some of it. False if the kernel does not support it.
    pub fn add_delay_and_loss(&self, member: usize) -> bool {
        let line = "qdisc replace dev eth0 root netem delay 40ms 30ms loss 5%";
        run("tc", &format!("-n {} {line}", self.space_of(member))).is_ok()
    }

    /// Restores the whole network.
    pub fn heal_all(&self) {
        for member in 0..self.addresses.len() {
            self.plug(member);
            self.introduce(member).expect("there are such neighbours");
            // An error means that no such limit was set, which is the usual case.
            let _ = run("tc", &format!("-n {} qdisc delete dev eth0 root", self.space_of(member)));
        }
    }

    fn others(&self, member: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.addresses.len()).filter(move |other| *other != member)
    }

    fn space(&self, who: &str) -> String {
        format!("{}-{who}", self.name)
    }

    fn space_of(&self, member: usize) -> String {
        self.space(&member.to_string())
    }

    fn etc(&self, member: usize) -> PathBuf {
        Path::new(ETC).join(self.space_of(member))
    }

    fn hub(&self, change: &str) -> Result<(), String> {
        inside(&Path::new(NETNS).join(self.space(HUB)), || ip(change))
    }

    /// This is cheaper than `ip -n`, which also creates a mount namespace.
    fn at(&self, member: usize, change: &str) -> Result<(), String> {
        self.run_inside(member, || ip(change))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        remove_all(|space| {
            space.strip_prefix(&self.name).is_some_and(|rest| rest.starts_with('-'))
        });
    }
}

/// Removes the networks of killed tests, together with their members, which still run.
fn remove_orphans() {
    remove_all(|space| {
        let pid =
            space.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix('-')?.split('-').next());
        let is_orphan = pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists());
        if is_orphan {
            kill_all(space);
        }
        is_orphan
    });
}

fn kill_all(space: &str) {
    let pids = Command::new("ip").args(["netns", "pids", space]).output();
    let pids = pids
        .map_or_else(|_| String::new(), |output| String::from_utf8_lossy(&output.stdout).into());
    for pid in pids.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
        // The process may have ended meanwhile.
        let _ = kill_process(pid, Signal::KILL);
    }
}

fn remove_all(which: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(NETNS).into_iter().flatten().flatten() {
        let name = entry.file_name().into_string().unwrap_or_default();
        if which(&name) {
            // Another test may be removing it at the same time.
            let _ = ip(&format!("netns delete {name}"));
            let _ = fs::remove_dir_all(Path::new(ETC).join(name));
        }
    }
}

/// Runs a function in a network namespace, in a thread of its own. A socket stays in the namespace
/// in which it was created.
pub fn inside<T: Send>(namespace: &Path, work: impl FnOnce() -> T + Send) -> T {
    let work = move || {
        enter(namespace);
        work()
    };
    thread::scope(|scope| {
        scope.spawn(work).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Moves this thread to the namespace, together with all threads and processes that it starts
/// later.
fn enter(namespace: &Path) {
    let namespace = File::open(namespace).expect("it was made");
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("the namespace can be entered");
}

fn wire(member: usize) -> String {
    format!("wire{}", member + 1)
}

fn first_address(member: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, u8::try_from(member + 1).expect("few members"))
}

fn mac(member: usize) -> String {
    format!("02:00:00:00:00:{:02x}", member + 1)
}

fn ip(line: &str) -> Result<(), String> {
    run("ip", line)
}

/// Runs `ip` with many lines of input.
fn feed(arguments: &[&str], lines: &str) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("ip: {error}");
    let mut child =
        Command::new("ip").args(arguments).stdin(Stdio::piped()).spawn().map_err(failed)?;
    child.stdin.take().expect("it is piped").write_all(lines.as_bytes()).map_err(failed)?;
    let status = child.wait().map_err(failed)?;
    if status.success() { Ok(()) } else { Err(format!("ip -batch: {status}")) }
}

fn run(program: &str, line: &str) -> Result<(), String> {
    let output = Command::new(program).args(line.split_whitespace()).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{program} {line}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
