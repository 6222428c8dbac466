//! The three real boards (`m0` to `m2`) of the random device test. This writes their config files,
//! and sends requests to them through the CLI, HTTP and pigpio, a network protocol for GPIO lines.
//!
//! A simulated cable connects each lamp's line to a *loopback* input, which shows the line's real
//! level.

use std::net::SocketAddr;
use std::time::Duration;
use std::{array, fs, io};

use test_support::Cluster;
use test_support::cli::Output;
use test_support::http::{Connection, Request, Response};
use test_support::server::free_address;

use super::model::{BOARDS, BoardModel, DeviceKind, INITIAL_READING, LAMP_LINES, LOOPBACK_OFFSET};
use crate::devices::fixture::pigpio::PigpioClient;
use crate::devices::fixture::set_config;

/// Longer than a board may take to respond to a command.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// An error with one of these phrases promises that the command will never be applied.
const REJECTION_MARKERS: [&str; 2] = ["was not sent", "was withdrawn"];

/// What a client knows after it has sent a command. Each variant has the response or the error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied(String),
    /// The command will never be applied.
    Rejected(String),
    /// The command may have been applied, or may be applied later.
    Unknown(String),
}

impl Outcome {
    pub(super) fn of_command(output: &Output) -> Outcome {
        if output.is_success() {
            Outcome::Applied(output.stdout.trim_end().to_owned())
        } else {
            Outcome::of_error(output.stderr.trim_end().to_owned())
        }
    }

    fn of_error(error: String) -> Outcome {
        let is_rejected = REJECTION_MARKERS.iter().any(|marker| error.contains(marker));
        if is_rejected { Outcome::Rejected(error) } else { Outcome::Unknown(error) }
    }
}

/// In its methods, `via` is the board that receives a request, and `owner` is the board that has
/// the device.
pub(super) struct DeviceCluster {
    pub(super) cluster: Cluster,
    /// Indexed by `[via][owner]`: each board serves pigpio for the lines of each board.
    pigpio_addresses: [[SocketAddr; BOARDS]; BOARDS],
}

impl DeviceCluster {
    /// Starts the boards without any devices.
    pub(super) fn start() -> DeviceCluster {
        let boards = DeviceCluster {
            cluster: Cluster::with_voters(BOARDS),
            pigpio_addresses: array::from_fn(|_via| array::from_fn(|_owner| free_address())),
        };
        for board in 0..BOARDS {
            boards.set_sensor(board, INITIAL_READING);
        }
        boards
    }

    pub(super) fn set_sensor(&self, board: usize, reading: &str) {
        // Renaming keeps the board from reading a half-written file.
        let dir = self.cluster.dir(board);
        fs::write(dir.join("sensor.new"), reading).unwrap();
        fs::rename(dir.join("sensor.new"), dir.join("sensor")).unwrap();
    }

    /// Writes the config for a board's next start. With a `broker`, the board publishes to MQTT.
    pub(super) fn configure(
        &mut self,
        board: usize,
        model: &BoardModel,
        broker: Option<SocketAddr>,
    ) {
        let cables = LAMP_LINES.map(|line| format!("GPIO{line}=GPIO{}", line + LOOPBACK_OFFSET));
        let mut config = format!("gpio = 'simulated:{}'\n", cables.join(","));
        config += &format!("pigpio = '{}'\n", self.pigpio_setting(board));
        if let Some(broker) = broker {
            config += &format!("mqtt = 'mqtt://{broker}'\n");
        }
        for (name, device) in &model.devices {
            config += &format!("[devices.{name}]\n{}\n", device_config(device.kind));
        }
        set_config(self.cluster.server_mut(board), &config);
    }

    /// Lists the pigpio addresses of the board `via`. `ADDRESS=BOARD` serves another board's lines.
    fn pigpio_setting(&self, via: usize) -> String {
        let mut listeners = Vec::new();
        for (owner, address) in self.pigpio_addresses[via].iter().enumerate() {
            listeners.push(if owner == via {
                address.to_string()
            } else {
                format!("{address}=m{owner}")
            });
        }
        listeners.join(",")
    }

    pub(super) fn run_command(&self, via: usize, command: &str) -> Outcome {
        Outcome::of_command(&self.cluster.cli(via).run(command))
    }

    pub(super) fn http(&self, via: usize, request: &Request<'_>) -> io::Result<Response> {
        Connection::open_with_timeout(self.cluster.address(via), REQUEST_TIMEOUT)?.call(request)
    }

    pub(super) fn http_put(&self, via: usize, path: &str, body: &str) -> Outcome {
        match self.http(via, &Request { method: "PUT", ..Request::post(path, body.as_bytes()) }) {
            Ok(response) if (200..300).contains(&response.status) => {
                Outcome::Applied(response.text().to_owned())
            }
            Ok(response) => Outcome::of_error(format!("{}: {}", response.status, response.text())),
            // The request was never sent.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Outcome::Rejected(error.to_string())
            }
            Err(error) => Outcome::Unknown(error.to_string()),
        }
    }

    pub(super) fn connect_pigpio(&self, via: usize, owner: usize) -> io::Result<PigpioClient> {
        PigpioClient::try_connect(self.pigpio_addresses[via][owner], REQUEST_TIMEOUT)
    }
}

fn device_config(kind: DeviceKind) -> String {
    match kind {
        DeviceKind::Lamp { line, is_active_low } => {
            format!("line = 'GPIO{line}'\ndirection = 'output'\nactive-low = {is_active_low}")
        }
        DeviceKind::Loopback { line } => format!("line = 'GPIO{line}'"),
        DeviceKind::Button { line } => {
            // A button that connects its line to ground, and so is "off" until it is pressed.
            format!("line = 'GPIO{line}'\nbias = 'pull-up'\nactive-low = true")
        }
        DeviceKind::Dimmer => "pwm = 'pwmchip0:0'".to_owned(),
        DeviceKind::Sensor => "sensor = '$DIR/sensor'\ninterval = '1s'".to_owned(),
    }
}
