//! Tests that a command has the same result through every interface, and that it never runs late.
//!
//! In the fixture [`House`], the board `m0` has the outputs `pump` and `door`. The door is
//! momentary. A *raw* command is a write to the output's key `set`.

mod calls;
mod delays;
pub(super) mod interfaces;
mod probe;
mod raw_writes;
mod table;
mod toggles;

use std::net::SocketAddr;

use test_support::server::free_address;
use test_support::{Cluster, require};

use self::probe::Probe;
use super::fixture::{read_device_info, set_config, wait_for_lines, wait_for_state};
use super::mqtt::mock_broker::MockBroker;

/// The board that has the outputs, and another board.
const OWNER: usize = 0;
const OTHER: usize = 1;

const PUMP_LINE: u32 = 17;
const DOOR_LINE: u32 = 18;

/// Simulated cables connect the outputs to the lines that `Probe` reads.
const OWNER_CONFIG: &str = "
gpio = 'simulated:GPIO17=GPIO22,GPIO18=GPIO23'

[devices.pump]
line = 'GPIO17'
direction = 'output'

[devices.door]
line = 'GPIO18'
pulse = '500ms'

[devices.valve]
line = 'GPIO19'
direction = 'output'
";

struct House {
    cluster: Cluster,
    /// The board that clients connect to. It is also the MQTT publisher.
    via: usize,
    broker: MockBroker,
    /// The header with the web UI's CSRF token.
    csrf_header: String,
    /// The addresses at which `OWNER` and `OTHER` serve the owner's lines.
    pigpio: [SocketAddr; 2],
}

impl House {
    /// Starts three boards.
    fn start(via: usize) -> House {
        House::start_with(via, Cluster::named(&["m0", "m1", "m2"]))
    }

    /// Configures and starts the boards of `cluster`.
    fn start_with(via: usize, mut cluster: Cluster) -> House {
        require::solder();

        let broker = MockBroker::start();
        let pigpio = [free_address(), free_address()];
        for (board, devices) in [(OWNER, OWNER_CONFIG), (OTHER, "")] {
            let mqtt =
                if board == via { format!("mqtt = '{}'", broker.url()) } else { String::new() };
            let config = format!("{mqtt}\npigpio = '{}=m0'\n{devices}", pigpio[board]);
            set_config(cluster.server_mut(board), &config);
        }

        let cluster = cluster.bootstrap();
        wait_for_lines(&cluster, &["m0"]);
        wait_for_state(&cluster, "m0/door", "off");
        broker.wait_for_retained("solder/m0/pump", "off");
        broker.wait_for_retained("solder/bridge", "online");

        let csrf_header = interfaces::read_csrf_header(cluster.address(via));
        House { cluster, via, broker, csrf_header, pigpio }
    }

    fn probe(&self) -> Probe {
        Probe::connect(self.pigpio[OWNER])
    }

    /// Returns the names for which a command waits in the store.
    fn waiting(&self) -> Vec<String> {
        let list = self.cluster.cli(self.via).json("gpio list");
        list["waiting"].as_object().map(|map| map.keys().cloned().collect()).unwrap_or_default()
    }

    /// Kills the owner without causing an election.
    fn kill_owner(&mut self) {
        self.cluster.move_leader_to(OTHER);
        self.cluster.kill(OWNER);
    }

    /// Waits until the owner has handled all earlier commands. It handles its keys in order.
    fn wait_for_owner(&self) {
        // The second command also follows the claims that the owner made before the first.
        for _ in 0..2 {
            self.cluster.cli(OTHER).retry("gpio set m0/valve off");
        }
    }

    /// Asserts that neither output has been on since the owner started.
    #[track_caller]
    fn assert_never_on(&self) {
        self.wait_for_owner();
        for output in ["m0/pump", "m0/door"] {
            let report = read_device_info(&self.cluster, output);
            assert!(report["state"] == "off" && report["presses"].is_null(), "{output}: {report}");
        }
    }
}
