//! A private network, with a network namespace for each member and one, the hub, for the test.
//!
//! ```text
//!   hub 10.77.0.254 --bridge--+-- wire1 ==veth== eth0 10.77.0.1  member 0
//!                             +-- wire2 ==veth== eth0 10.77.0.2  member 1
//! ```
//!
//! Every test uses the same addresses, because nothing outside can see its network.
//!
//! Each member has static entries for the others in its neighbour table, so ARP is not used. To cut
//! a link, the sender's entry is changed to an unused MAC address. Packets in that direction are
//! then lost silently, and the opposite direction still works.
//!
//! A member is a machine that runs one Solder server.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::{panic, thread};

use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::cli::{Args, Cli};
use crate::require;

const NAMESPACE_DIR: &str = "/run/netns";

/// Namespaces are called `solder-PID-NUMBER-MEMBER`.
const NAMESPACE_PREFIX: &str = "solder-";

/// `ip netns exec` mounts the files in the namespace's subdirectory over those in `/etc`.
const ETC_DIR: &str = "/etc/netns";

const UNUSED_MAC: &str = "02:00:00:00:ff:ff";

/// Sets the host name to the first argument, and runs the other arguments as a command.
const SET_HOSTNAME_SCRIPT: &str = r#"echo "$1" > /proc/sys/kernel/hostname && shift && exec "$@""#;

/// Dropping the network removes its namespaces. Members are counted from 0.
pub struct Network {
    name: String,
    addresses: Vec<IpAddr>,
}

/// Creating the network.
impl Network {
    /// The test's own address in the network.
    pub const HUB_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 254);

    /// Fails the test unless it has root and the programs that create networks.
    pub fn require_prerequisites() {
        require::root("for network namespaces");
        require::programs(&["ip", "tc", "nsenter", "unshare"]);
    }

    /// Creates the network and moves this thread to the hub. Threads and processes that it starts
    /// later are there too.
    pub fn create(members: usize) -> Network {
        static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);
        Network::require_prerequisites();
        remove_orphans();

        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let network = Network {
            name: format!("{NAMESPACE_PREFIX}{}-{number}", std::process::id()),
            addresses: (0..members).map(|member| initial_address(member).into()).collect(),
        };
        if let Err(error) = network.build() {
            require::missing_kernel_feature(&format!("network namespaces ({error})"));
        }

        enter(&network.hub_namespace());
        network
    }

    fn build(&self) -> Result<(), String> {
        ip(&format!("netns add {}-hub", self.name))?;
        self.ip_at_hub("link set lo up")?;
        self.ip_at_hub("link add name switch type bridge")?;
        self.ip_at_hub(&format!("address add {}/24 dev switch", Network::HUB_ADDRESS))?;
        self.ip_at_hub("link set switch up")?;

        for member in self.members() {
            self.build_member(member)?;
        }
        self.reset_all_neighbours()
    }

    fn build_member(&self, member: usize) -> Result<(), String> {
        let namespace = self.namespace_name(member);
        let port = bridge_port(member);
        let mac = mac(member);

        ip(&format!("netns add {namespace}"))?;
        self.ip_at_hub(&format!(
            "link add name {port} type veth peer name eth0 address {mac} netns {namespace}"
        ))?;
        self.ip_at_hub(&format!("link set {port} master switch up"))?;

        self.ip_at(member, "link set lo up")?;
        self.ip_at(member, &format!("address add {}/24 dev eth0", self.addresses[member]))?;
        self.ip_at(member, "link set eth0 up")
    }

    /// Writes the correct addresses of all other members into each member's neighbour table.
    fn reset_all_neighbours(&self) -> Result<(), String> {
        for member in self.members() {
            let mut commands = String::new();
            for other in self.members().filter(|&other| other != member) {
                commands += &self.neighbour_command(other, &mac(other));
                commands.push('\n');
            }
            let ip = Cli::new().program("ip").stdin(commands);
            self.run_inside(member, || run(&ip, "-batch -"))?;
        }
        Ok(())
    }
}

/// Running code on a member.
impl Network {
    pub fn address(&self, member: usize, port: u16) -> SocketAddr {
        (self.addresses[member], port).into()
    }

    /// Returns the file of the member's network namespace.
    pub fn namespace(&self, member: usize) -> PathBuf {
        Path::new(NAMESPACE_DIR).join(self.namespace_name(member))
    }

    /// Runs a function in the member's network namespace.
    pub fn run_inside<T: Send>(&self, member: usize, work: impl FnOnce() -> T + Send) -> T {
        inside(&self.namespace(member), work)
    }

    /// Returns the words to put before a command to run it in the member's network namespace.
    pub fn wrapper(&self, member: usize) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net={}", self.namespace(member).display())]
    }

    /// Like [`Network::wrapper`], but the command also gets this host name, the member's resolver
    /// files, and a `/sys` that shows only the member's interfaces.
    pub fn machine_wrapper(&self, member: usize, host: &str) -> Vec<String> {
        let enter = format!("ip netns exec {} unshare -u", self.namespace_name(member));
        [enter.into_words(), ["sh", "-c", SET_HOSTNAME_SCRIPT, "sh", host].into_words()].concat()
    }
}

/// Changing addresses, interfaces and name resolution.
impl Network {
    /// Gives the member another address, as DHCP may do. Its old address and routes are removed.
    pub fn change_address(&mut self, member: usize, address: Ipv4Addr) {
        // The hub may be in that subnet already.
        let _ = self.ip_at_hub(&format!("address add {}/24 dev switch", hub_address(address)));

        self.addresses[member] = address.into();
        self.ip_or_panic(member, "address flush dev eth0 scope global");
        self.ip_or_panic(member, &format!("address add {address}/24 dev eth0"));
        self.reset_all_neighbours().expect("the neighbour tables can be changed");
    }

    /// Removes the member's address and routes, as before DHCP responds.
    pub fn remove_address(&self, member: usize) {
        self.ip_or_panic(member, "address flush dev eth0 scope global");
    }

    /// Moves the member to an IPv6 network without a router.
    pub fn switch_to_ipv6(&mut self, member: usize) {
        let address = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, host_number(member).into());
        self.addresses[member] = address.into();
        self.ip_or_panic(member, "-4 address flush dev eth0");

        // `nodad` skips duplicate address detection, which takes time.
        if let Err(error) = self.ip_at(member, &format!("address add {address}/64 dev eth0 nodad"))
        {
            require::missing_kernel_feature(&format!("IPv6 ({error})"));
        }
        self.reset_all_neighbours().expect("the neighbour tables can be changed");
    }

    /// Gives the member another interface, on a network without other hosts.
    pub fn add_isolated_interface(&self, member: usize, interface: &str, address: Ipv4Addr) {
        let far_end = format!("{interface}-far");
        self.ip_or_panic(
            member,
            &format!("link add name {interface} type veth peer name {far_end}"),
        );
        self.ip_or_panic(member, &format!("link set {far_end} up"));
        self.ip_or_panic(member, &format!("link set {interface} up"));
        self.ip_or_panic(member, &format!("address add {address}/24 dev {interface}"));
    }

    /// Gives the member an isolated interface with the default route, like a modem or a VPN.
    pub fn add_uplink(&self, member: usize, interface: &str, address: Ipv4Addr) {
        self.add_isolated_interface(member, interface, address);
        self.ip_or_panic(member, &format!("route replace default dev {interface}"));
    }

    /// Adds an unconnected interface with this MAC address, which other members may have too.
    pub fn add_interface_with_mac(&self, member: usize, mac: &str) {
        self.ip_or_panic(
            member,
            &format!("link add name card0 address {mac} type veth peer name card1"),
        );
    }

    /// Connects two members with a dedicated cable. Both get an interface with this name.
    pub fn link_directly(&self, members: [usize; 2], interface: &str, addresses: [Ipv4Addr; 2]) {
        let far_end = format!("name {interface} netns {}", self.namespace_name(members[1]));
        self.ip_or_panic(
            members[0],
            &format!("link add name {interface} type veth peer {far_end}"),
        );

        for (member, address) in members.into_iter().zip(addresses) {
            self.ip_or_panic(member, &format!("address add {address}/24 dev {interface}"));
            self.ip_or_panic(member, &format!("link set {interface} up"));
        }
    }

    /// Adds a default route to the hub, which forwards nothing.
    pub fn add_default_route(&self, member: usize) {
        let IpAddr::V4(address) = self.addresses[member] else {
            panic!("member {member} has no IPv4 address");
        };
        self.ip_or_panic(member, &format!("route replace default via {}", hub_address(address)));
    }

    /// Sets the member's `/etc/hosts` to lines such as `10.0.0.1 name`. The first call applies from
    /// the member's next process on. Later calls apply immediately.
    pub fn set_hosts_file(&self, member: usize, hosts: &str) {
        self.write_etc_file(member, "hosts", &format!("127.0.0.1 localhost\n{hosts}"));
        self.write_etc_file(member, "resolv.conf", "");
    }

    /// From the member's next process on, each name lookup first waits for an unreachable DNS
    /// server, and then reads `/etc/hosts`.
    pub fn break_name_server(&self, member: usize) {
        self.write_etc_file(member, "nsswitch.conf", "hosts: dns files\n");
        // Packets to other networks end at the hub.
        self.write_etc_file(member, "resolv.conf", "nameserver 10.250.0.1\n");
    }

    /// Writes in place, because running processes have this very file mounted in `/etc`.
    fn write_etc_file(&self, member: usize, name: &str, text: &str) {
        let dir = Path::new(ETC_DIR).join(self.namespace_name(member));
        fs::create_dir_all(&dir).expect("root can write to /etc");
        fs::write(dir.join(name), text).expect("root can write to /etc");
    }
}

/// Faults.
impl Network {
    /// Drops all packets from `from` to `to`.
    pub fn cut(&self, from: usize, to: usize) {
        self.ip_or_panic(from, &self.neighbour_command(to, UNUSED_MAC));
    }

    pub fn cut_both(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Undoes [`Network::cut`].
    pub fn heal(&self, from: usize, to: usize) {
        self.ip_or_panic(from, &self.neighbour_command(to, &mac(to)));
    }

    /// Unplugs the member's cable, so that neither members nor clients can reach it. Its interface
    /// reports the lost link.
    pub fn unplug(&self, member: usize) {
        self.ip_at_hub(&format!("link set {} down", bridge_port(member)))
            .expect("the member's cable");
    }

    pub fn plug(&self, member: usize) {
        self.ip_at_hub(&format!("link set {} up", bridge_port(member)))
            .expect("the member's cable");
    }

    /// Limits the rate at which the member sends.
    pub fn limit_bandwidth(&self, member: usize, rate: &str) {
        let queue = format!("tbf rate {rate} burst 16kb latency 400ms");
        if let Err(error) = self.tc_at(member, &format!("qdisc replace dev eth0 root {queue}")) {
            require::missing_kernel_feature(&format!("the tbf queueing discipline ({error})"));
        }
    }

    /// Delays the member's packets, and drops some. Returns false if the kernel cannot do that.
    pub fn add_delay_and_loss(&self, member: usize) -> bool {
        self.tc_at(member, "qdisc replace dev eth0 root netem delay 40ms 30ms loss 5%").is_ok()
    }

    /// Undoes all faults.
    pub fn heal_all(&self) {
        for member in self.members() {
            self.plug(member);
            // This fails in the usual case that the member has no limit or delay.
            let _ = self.tc_at(member, "qdisc delete dev eth0 root");
        }
        self.reset_all_neighbours().expect("the neighbour tables can be changed");
    }
}

impl Network {
    fn members(&self) -> std::ops::Range<usize> {
        0..self.addresses.len()
    }

    fn namespace_name(&self, member: usize) -> String {
        format!("{}-{member}", self.name)
    }

    fn hub_namespace(&self) -> PathBuf {
        Path::new(NAMESPACE_DIR).join(format!("{}-hub", self.name))
    }

    fn neighbour_command(&self, member: usize, mac: &str) -> String {
        format!("neighbour replace {} lladdr {mac} dev eth0 nud permanent", self.addresses[member])
    }

    #[track_caller]
    fn ip_or_panic(&self, member: usize, args: &str) {
        if let Err(error) = self.ip_at(member, args) {
            panic!("{error}");
        }
    }

    /// This is cheaper than `ip -n`, which also creates a mount namespace.
    fn ip_at(&self, member: usize, args: &str) -> Result<(), String> {
        self.run_inside(member, || ip(args))
    }

    fn ip_at_hub(&self, args: &str) -> Result<(), String> {
        inside(&self.hub_namespace(), || ip(args))
    }

    fn tc_at(&self, member: usize, args: &str) -> Result<(), String> {
        self.run_inside(member, || run(&Cli::new().program("tc"), args))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let prefix = format!("{}-", self.name);
        for name in all_namespaces() {
            if name.starts_with(&prefix) {
                remove_namespace(&name);
            }
        }
    }
}

/// Runs a function in a network namespace, on a separate thread. A socket stays in the namespace in
/// which it was created.
pub fn inside<T: Send>(namespace: &Path, work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let thread = scope.spawn(|| {
            enter(namespace);
            work()
        });
        thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

/// Moves this thread to the namespace.
fn enter(namespace: &Path) {
    let namespace = File::open(namespace).expect("the namespace exists");
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("root can enter the namespace");
}

/// Removes the networks of test programs that were killed, and the servers that still run there.
fn remove_orphans() {
    for name in all_namespaces() {
        let Some((pid, _)) =
            name.strip_prefix(NAMESPACE_PREFIX).and_then(|rest| rest.split_once('-'))
        else {
            continue;
        };
        if !Path::new("/proc").join(pid).exists() {
            kill_processes_in(&name);
            remove_namespace(&name);
        }
    }
}

fn all_namespaces() -> Vec<String> {
    let entries = fs::read_dir(NAMESPACE_DIR).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

fn kill_processes_in(namespace: &str) {
    let pids = Cli::new().program("ip").run(["netns", "pids", namespace]).stdout;
    for pid in pids.split_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
        // The process may have exited since it was listed.
        let _ = kill_process(pid, Signal::KILL);
    }
}

fn remove_namespace(name: &str) {
    // Another test may be removing it at the same time.
    let _ = ip(&format!("netns delete {name}"));
    let _ = fs::remove_dir_all(Path::new(ETC_DIR).join(name));
}

fn host_number(member: usize) -> u8 {
    u8::try_from(member + 1).expect("fewer than 255 members")
}

/// Returns the name of the bridge's end of the member's virtual cable.
fn bridge_port(member: usize) -> String {
    format!("wire{}", host_number(member))
}

fn initial_address(member: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, host_number(member))
}

/// Returns the hub's address in the subnet of `address`.
fn hub_address(address: Ipv4Addr) -> Ipv4Addr {
    let [a, b, c, _] = address.octets();
    Ipv4Addr::new(a, b, c, 254)
}

fn mac(member: usize) -> String {
    format!("02:00:00:00:00:{:02x}", host_number(member))
}

fn ip(args: &str) -> Result<(), String> {
    run(&Cli::new().program("ip"), args)
}

fn run(program: &Cli, args: &str) -> Result<(), String> {
    let output = program.run(args);
    if output.is_success() {
        Ok(())
    } else {
        Err(format!("{}: {}", output.command_line, output.stderr.trim()))
    }
}
