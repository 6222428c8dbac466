//! The boards as processes, with their settings files, and all ways to command them.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use test_support::cluster::Cluster;
use test_support::http::{Connection, Request};
use test_support::program;
use test_support::program::server_binary;
use test_support::server::free_address;

use super::model::{BOARDS, Board, CABLE, Kind, OUTPUTS};

/// Longer than a board may take to answer a command.
const PATIENCE: Duration = Duration::from_secs(15);

pub(crate) struct Boards {
    pub(crate) cluster: Cluster,
    /// Where each board serves pigpio's protocol for the lines of each board.
    pigpio: Vec<Vec<SocketAddr>>,
}

/// What a client was told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Done(String),
    /// The command will not be carried out.
    Refused(String),
    /// It may have been carried out, or be later.
    Unknown(String),
}

impl Boards {
    pub(crate) fn start() -> Boards {
        let addresses = || (0..BOARDS).map(|_| free_address()).collect();
        let boards = Boards {
            cluster: Cluster::with_voters(BOARDS),
            pigpio: (0..BOARDS).map(|_| addresses()).collect(),
        };
        (0..BOARDS).for_each(|board| boards.measure(board, "20"));
        boards
    }

    fn settings_file(&self, board: usize) -> PathBuf {
        self.cluster.dir(board).join("solder.toml")
    }

    fn sensor(&self, board: usize) -> PathBuf {
        self.cluster.dir(board).join("sensor")
    }

    /// What the board's sensor has from now on.
    pub(crate) fn measure(&self, board: usize, text: &str) {
        let (file, new) = (self.sensor(board), self.cluster.dir(board).join("sensor.new"));
        fs::write(&new, text).and_then(|()| fs::rename(new, file)).expect("it can be written");
    }

    /// Writes the settings of a board. They count from its next start on.
    pub(crate) fn configure(&mut self, place: usize, board: &Board, broker: Option<SocketAddr>) {
        let cables: Vec<String> =
            OUTPUTS.iter().map(|line| format!("GPIO{line}=GPIO{}", line + CABLE)).collect();
        let pigpio: Vec<String> = (0..BOARDS)
            .map(|of| {
                if of == place {
                    self.pigpio[place][of].to_string()
                } else {
                    format!("{}=m{of}", self.pigpio[place][of])
                }
            })
            .collect();
        let mut text = format!(
            "gpio = \"simulated:{}\"\npigpio = \"{}\"\n",
            cables.join(","),
            pigpio.join(",")
        );
        if let Some(broker) = broker {
            writeln!(text, "mqtt = \"mqtt://{broker}\"").expect("memory");
        }
        for (name, device) in &board.devices {
            let keys = match device.kind {
                Kind::Output { line, is_active_low } => {
                    format!(
                        "line = \"GPIO{line}\"\ndirection = \"output\"\nactive-low = {is_active_low}"
                    )
                }
                Kind::End { line } => format!("line = \"GPIO{line}\""),
                Kind::Button { line } => {
                    format!("line = \"GPIO{line}\"\nbias = \"pull-up\"\nactive-low = true")
                }
                Kind::Dimmer => "pwm = \"pwmchip0:0\"".to_owned(),
                Kind::Sensor => format!("sensor = {:?}\ninterval = \"1s\"", self.sensor(place)),
            };
            writeln!(text, "\n[devices.{name}]\n{keys}").expect("memory");
        }
        let file = self.settings_file(place);
        fs::write(&file, text).expect("it can be written");
        self.cluster.set_env(place, "SOLDER_CONFIG_FILE", file.to_str().expect("text"));
    }

    /// Begins a command at the endpoint of one board.
    pub(crate) fn begin(&self, at: usize, arguments: &[&str]) -> Child {
        let mut command = program::command(server_binary());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("SOLDER_ENDPOINTS", self.cluster.address(at).to_string());
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the command runs")
    }

    /// Runs a command: its status, output and errors.
    pub(crate) fn solder(&self, at: usize, arguments: &[&str]) -> (i32, String, String) {
        finish(self.begin(at, arguments))
    }

    /// The same for a command that changes something.
    pub(crate) fn command(&self, at: usize, arguments: &[&str]) -> Answer {
        answer(self.begin(at, arguments))
    }

    pub(crate) fn http(
        &self,
        at: usize,
        method: &str,
        path: &str,
        body: &str,
    ) -> io::Result<(u16, String)> {
        let mut connection = Connection::open_with_timeout(self.cluster.address(at), PATIENCE)?;
        let body = (!body.is_empty()).then_some(body.as_bytes());
        let answer = connection.call(&Request { method, path, headers: &[], body })?;
        Ok((answer.status, answer.text().to_owned()))
    }

    pub(crate) fn put(&self, at: usize, path: &str, body: &str) -> Answer {
        match self.http(at, "PUT", path, body) {
            Ok((200..300, text)) => Answer::Done(text),
            Ok((status, text)) => refusal(format!("{status}: {text}")),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                Answer::Refused(error.to_string())
            }
            Err(error) => Answer::Unknown(error.to_string()),
        }
    }

    /// A connection with pigpio's protocol at one board, for the lines of another or its own.
    pub(crate) fn pigpio(&self, at: usize, of: usize) -> io::Result<Pigpio> {
        let stream = TcpStream::connect_timeout(&self.pigpio[at][of], PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Pigpio(stream))
    }
}

fn finish(command: Child) -> (i32, String, String) {
    let ended = command.wait_with_output().expect("it is our child");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    (ended.status.code().unwrap_or(-1), text(&ended.stdout), text(&ended.stderr))
}

/// Waits for what a command says.
pub(crate) fn answer(command: Child) -> Answer {
    match finish(command) {
        (0, output, _) => Answer::Done(output),
        (_, _, errors) => refusal(errors),
    }
}

/// What an error tells of the command.
fn refusal(text: String) -> Answer {
    let is_final = ["was not sent", "was withdrawn"].iter().any(|end| text.contains(end));
    if is_final { Answer::Refused(text) } else { Answer::Unknown(text) }
}

pub(crate) struct Pigpio(TcpStream);

impl Pigpio {
    pub(crate) fn read(&mut self, line: u32) -> io::Result<i32> {
        self.call(3, line, 0)
    }

    pub(crate) fn write(&mut self, line: u32, is_on: bool) -> io::Result<i32> {
        self.call(4, line, is_on.into())
    }

    fn call(&mut self, command: u32, p1: u32, p2: u32) -> io::Result<i32> {
        self.0.write_all(&[command, p1, p2, 0].map(u32::to_le_bytes).concat())?;
        let mut answer = [0; 16];
        self.0.read_exact(&mut answer)?;
        Ok(i32::from_le_bytes([answer[12], answer[13], answer[14], answer[15]]))
    }
}
