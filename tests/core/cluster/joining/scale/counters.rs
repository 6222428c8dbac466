//! Reads the kernel's counters for each member: CPU time, disk writes and peer traffic.
//!
//! The scale benchmark runs all members of a cluster as processes on this machine. It takes one
//! reading before a phase and one after it, and reports the difference.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use test_support::{Cli, Cluster, Server};

/// The unit of the CPU times in `/proc/PID/stat`.
const CPU_TICK: Duration = Duration::from_millis(10);

/// What one member has used between two readings.
#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) cpu: Duration,
    /// How often the member's threads have slept and woken up again.
    pub(super) wakeups: u64,
    pub(super) disk_bytes: u64,
    /// Sent to peers and received from them.
    pub(super) packets: u64,
    /// Sent to peers. Like `packets`, this omits connections that closed before the second reading.
    pub(super) sent_bytes: u64,
}

/// One reading of all members.
pub(super) struct Counters {
    members: Vec<MemberCounters>,
}

impl Counters {
    pub(super) fn read(cluster: &Cluster) -> Counters {
        // One line (`-O`) for each TCP connection (`-t`), with its counters (`-i`), numeric
        // addresses (`-n`) and the process that owns it (`-p`). `-H` omits the heading.
        let sockets = Cli::new().program("ss").ok("-tinpOH state established");
        let members = cluster.boards.iter().map(|server| MemberCounters::read(server, &sockets));
        Counters { members: members.collect() }
    }

    /// Returns each member's cost since an earlier reading.
    pub(super) fn since(&self, start: &Counters) -> Vec<Cost> {
        self.members.iter().zip(&start.members).map(|(end, start)| end.since(start)).collect()
    }
}

struct MemberCounters {
    cpu: Duration,
    wakeups: u64,
    disk_bytes: u64,
    /// By the addresses of both ends, because connections open and close between readings.
    peer_connections: BTreeMap<String, Traffic>,
}

#[derive(Clone, Copy, Default)]
struct Traffic {
    packets: u64,
    sent_bytes: u64,
}

impl MemberCounters {
    /// `sockets` is the output of `ss`.
    fn read(server: &Server, sockets: &str) -> MemberCounters {
        let owner = format!("pid={},", server.pid());
        let client_address = server.address().to_string();
        // Any connection of the process that does not involve its client port counts as a peer's.
        let peer_lines =
            sockets.lines().filter(|line| line.contains(&owner) && !line.contains(&client_address));

        MemberCounters {
            cpu: cpu_time(server),
            wakeups: server.usage().wakeups(),
            disk_bytes: server.usage().written_bytes(),
            peer_connections: peer_lines.map(parse_connection).collect(),
        }
    }

    fn since(&self, start: &MemberCounters) -> Cost {
        let mut cost = Cost {
            cpu: self.cpu - start.cpu,
            // The total shrinks when a thread exits.
            wakeups: self.wakeups.saturating_sub(start.wakeups),
            disk_bytes: self.disk_bytes - start.disk_bytes,
            packets: 0,
            sent_bytes: 0,
        };
        for (addresses, traffic) in &self.peer_connections {
            let earlier = start.peer_connections.get(addresses).copied().unwrap_or_default();
            cost.packets += traffic.packets - earlier.packets;
            cost.sent_bytes += traffic.sent_bytes - earlier.sent_bytes;
        }
        cost
    }
}

fn cpu_time(server: &Server) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap();
    // Field 2 is the program's name in parentheses, which may itself contain spaces.
    let (_, after_name) = stat.rsplit_once(") ").unwrap();
    let field = |number: usize| after_name.split(' ').nth(number - 3).unwrap();

    // The fields are numbered as in proc(5).
    let user_ticks: u32 = field(14).parse().unwrap();
    let system_ticks: u32 = field(15).parse().unwrap();
    CPU_TICK * (user_ticks + system_ticks)
}

/// Parses `RECV-Q SEND-Q LOCAL PEER ... name:value ...`. Returns the addresses and the traffic.
fn parse_connection(line: &str) -> (String, Traffic) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let traffic = Traffic {
        packets: counter(&words, "segs_out:") + counter(&words, "segs_in:"),
        sent_bytes: counter(&words, "bytes_sent:"),
    };
    (format!("{} {}", words[2], words[3]), traffic)
}

/// `ss` omits counters that are zero.
fn counter(words: &[&str], prefix: &str) -> u64 {
    let value = words.iter().find_map(|word| word.strip_prefix(prefix));
    value.map_or(0, |value| value.parse().unwrap())
}
