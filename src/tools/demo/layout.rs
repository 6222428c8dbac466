//! Sets up the demo cluster's directory and loopback ports, and builds the command line of each
//! member.
//!
//! ```text
//!   ports           the client port and peer port of each member, one line for each
//!   spare-ports     the same for the *spare member*, which the user may start
//!   discovery-url   the URL with which all members but n1 join, once n1 has created it
//!   n1/, n1.toml    a member's data and config file
//! ```
//!
//! A directory without `spare-ports` holds a *static* cluster. Its members were listed in
//! `--initial-cluster` and have no certificates, so no board can join it through a URL.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::{env, slice};

use solder_base::system::{PortReservation, if_exists};
use solder_cli_base::{CliError, CliResult, ErrorCode};

use super::house;
use crate::render::quote;

/// A file in the directory with the ports, so that a later demo with the same data uses the same
/// ones.
const PORTS_FILE: &str = "ports";
const SPARE_PORTS_FILE: &str = "spare-ports";
const DISCOVERY_URL_FILE: &str = "discovery-url";

/// The ports on which one member listens.
#[derive(Debug, PartialEq)]
struct MemberPorts {
    client: u16,
    peer: u16,
}

/// The demo cluster's directory and ports. Dropping it removes the directory, unless `--dir` was
/// given.
pub(super) struct DemoLayout {
    pub(super) dir: PathBuf,
    binary: PathBuf,
    ports: Vec<MemberPorts>,
    /// `None` in a static cluster.
    spare_ports: Option<MemberPorts>,
    discovery_url: Option<String>,
    /// These keep the ports free before a member has started, and while it is cut off.
    reservations: Vec<PortReservation>,
    pub(super) keep_dir: bool,
    /// True unless the directory holds the data of an earlier demo.
    pub(super) is_new: bool,
}

impl DemoLayout {
    /// Uses the directory `dir_arg`, or creates a temporary directory.
    pub(super) fn create(dir_arg: Option<PathBuf>, members: usize) -> CliResult<DemoLayout> {
        let binary = env::current_exe()
            .map_err(|error| CliError::other(format!("cannot find this binary: {error}")))?;
        let keep_dir = dir_arg.is_some();
        let dir = create_dir(dir_arg)?;
        let is_new = !dir.join(PORTS_FILE).exists();

        // From here on, an error removes a temporary directory.
        let mut layout = DemoLayout {
            dir,
            binary,
            ports: Vec::new(),
            spare_ports: None,
            discovery_url: None,
            reservations: Vec::new(),
            keep_dir,
            is_new,
        };
        if is_new {
            layout.pick_ports(members)?;
        } else {
            layout.load(members)?;
        }
        if cfg!(feature = "gpio") {
            layout.write_configs().map_err(|error| CliError::file(&layout.dir, &error))?;
        }
        Ok(layout)
    }

    /// Creates the sensor files and writes each board's config file.
    fn write_configs(&self) -> io::Result<()> {
        let boards = self.members() + usize::from(self.spare_ports.is_some());
        house::start_sensors(&self.dir, boards)?;
        for index in 0..boards {
            fs::write(self.config_path(index), house::config(&self.dir, index))?;
        }
        Ok(())
    }

    fn config_path(&self, index: usize) -> PathBuf {
        self.dir.join(format!("{}.toml", member_name(index)))
    }

    /// Reads the ports and the discovery URL of an earlier demo.
    fn load(&mut self, members: usize) -> CliResult {
        self.ports = self.read_ports(PORTS_FILE)?;
        self.spare_ports = self.read_ports(SPARE_PORTS_FILE)?.pop();
        self.discovery_url = self.read_file(DISCOVERY_URL_FILE)?.filter(|url| !url.is_empty());

        let size = self.ports.len();
        if size != members {
            let dir = self.dir.display();
            return Err(CliError::other(format!(
                "{dir} holds a demo of a different size. Pass --size {size}, or another --dir"
            ))
            .with_code(ErrorCode::Usage));
        }

        for ports in self.ports.iter().chain(&self.spare_ports) {
            // If a port is in use, its member reports that.
            self.reservations.extend(PortReservation::new(ports.client));
            self.reservations.extend(PortReservation::new(ports.peer));
        }
        Ok(())
    }

    /// Returns no ports if the file does not exist.
    fn read_ports(&self, name: &str) -> CliResult<Vec<MemberPorts>> {
        let Some(text) = self.read_file(name)? else { return Ok(Vec::new()) };
        parse_ports(&text).ok_or_else(|| {
            let dir = self.dir.display();
            CliError::other(format!("{dir}/{name} is corrupt. Remove {dir}"))
                .with_code(ErrorCode::Corrupt)
        })
    }

    fn read_file(&self, name: &str) -> CliResult<Option<String>> {
        let path = self.dir.join(name);
        if_exists(fs::read_to_string(&path)).map_err(|error| CliError::file(&path, &error))
    }

    fn write_file(&self, name: &str, text: &str) -> CliResult {
        let path = self.dir.join(name);
        let mut options = File::options();
        // The discovery URL has a secret, and the user's own directory may be readable by others.
        options.write(true).create(true).truncate(true).mode(0o600);

        let written = options.open(&path).and_then(|mut file| file.write_all(text.as_bytes()));
        written.map_err(|error| CliError::file(&path, &error))
    }

    /// Picks the ports of a new demo and saves them. The directory must be empty.
    fn pick_ports(&mut self, members: usize) -> CliResult {
        let mut files =
            fs::read_dir(&self.dir).map_err(|error| CliError::file(&self.dir, &error))?;
        if files.next().is_some() {
            let dir = self.dir.display();
            return Err(CliError::other(format!("{dir} is not empty. Choose another --dir"))
                .with_code(ErrorCode::AlreadyExists));
        }

        for _ in 0..members {
            let ports = self.reserve_member_ports()?;
            self.ports.push(ports);
        }
        let spare_ports = self.reserve_member_ports()?;

        self.write_file(SPARE_PORTS_FILE, &format_ports(slice::from_ref(&spare_ports)))?;
        self.spare_ports = Some(spare_ports);
        self.write_file(PORTS_FILE, &format_ports(&self.ports))
    }

    fn reserve_member_ports(&mut self) -> CliResult<MemberPorts> {
        Ok(MemberPorts { client: self.reserve_free_port()?, peer: self.reserve_free_port()? })
    }

    fn reserve_free_port(&mut self) -> CliResult<u16> {
        let reservation = PortReservation::new(0)
            .map_err(|error| CliError::other(format!("no free ports: {error}")))?;
        let port = reservation.address.port();
        self.reservations.push(reservation);
        Ok(port)
    }

    pub(super) fn members(&self) -> usize {
        self.ports.len()
    }

    fn is_static(&self) -> bool {
        self.spare_ports.is_none()
    }

    /// Whether n1 has to create the discovery URL before the other members can start.
    pub(super) fn needs_discovery_url(&self) -> bool {
        !self.is_static() && self.discovery_url.is_none()
    }

    pub(super) fn save_discovery_url(&mut self, url: String) -> CliResult {
        self.write_file(DISCOVERY_URL_FILE, &url)?;
        self.discovery_url = Some(url);
        Ok(())
    }

    /// The command line that starts the spare member, unless the cluster is static.
    pub(super) fn join_command(&self) -> Option<String> {
        (!self.is_static()).then(|| self.command_line(self.members()))
    }

    /// The members' client addresses, without any that belongs to another program.
    pub(super) fn own_client_addresses(&self) -> Vec<SocketAddr> {
        let reserved = self.reservations.iter().map(|reservation| reservation.address);
        let is_client_port = |port| self.ports.iter().any(|ports| ports.client == port);
        reserved.filter(|address| is_client_port(address.port())).collect()
    }

    pub(super) fn client_urls(&self) -> Vec<String> {
        (0..self.members()).map(|index| self.client_url(index)).collect()
    }

    /// The spare member has the index after the last member.
    fn ports_of(&self, index: usize) -> &MemberPorts {
        self.ports.iter().chain(&self.spare_ports).nth(index).expect("the index of a member")
    }

    /// The lamp that the button of the first member switches.
    pub(super) fn lamp(&self) -> String {
        format!("n{}/lamp", self.members().min(2))
    }

    pub(super) fn client_url(&self, index: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports_of(index).client)
    }

    /// n1 starts without certificates, and switches to TLS when it creates the discovery URL.
    fn peer_url(&self, index: usize) -> String {
        let scheme = if self.is_static() || index == 0 { "http" } else { "https" };
        format!("{scheme}://127.0.0.1:{}", self.ports_of(index).peer)
    }

    /// The flag that tells a member where the others are. The first member needs none.
    fn cluster_flag(&self, index: usize) -> Option<String> {
        if self.is_static() {
            let members: Vec<String> = (0..self.members())
                .map(|member| format!("{}={}", member_name(member), self.peer_url(member)))
                .collect();
            return Some(format!("--initial-cluster={}", members.join(",")));
        }

        let url = self.discovery_url.as_ref().filter(|_| index > 0)?;
        Some(format!("--discovery={url}"))
    }

    fn arguments(&self, index: usize) -> Vec<OsString> {
        let name = member_name(index);
        let client = self.client_url(index);
        let peer = self.peer_url(index);

        let mut args: Vec<OsString> = vec![
            "serve".into(),
            format!("--name={name}").into(),
            path_flag("--data-dir=", &self.dir.join(&name)),
            format!("--listen-client-urls={client}").into(),
            format!("--advertise-client-urls={client}").into(),
            format!("--listen-peer-urls={peer}").into(),
            format!("--initial-advertise-peer-urls={peer}").into(),
            "--no-mdns".into(),
        ];
        args.extend(self.cluster_flag(index).map(OsString::from));
        if cfg!(feature = "gpio") {
            args.push(path_flag("--config-file=", &self.config_path(index)));
            args.push("--gpio=simulated".into());
        }
        args
    }

    /// Builds the command that starts a member. Removes inherited `SOLDER_` and `ETCD_` variables,
    /// which are meant for another server.
    pub(super) fn command(&self, index: usize) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(self.arguments(index)).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());

        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("SOLDER_") || text.starts_with("ETCD_") {
                command.env_remove(name);
            }
        }
        // This makes the member exit with the demo process.
        command.env(solder_daemon::DEMO_PID_VAR, process::id().to_string());
        command
    }

    /// The command line as a user would type it.
    pub(super) fn command_line(&self, index: usize) -> String {
        let mut words = vec![shell_quote(&self.binary.to_string_lossy())];
        for argument in self.arguments(index) {
            words.push(shell_quote(&argument.to_string_lossy()));
        }
        words.join(" ")
    }
}

impl Drop for DemoLayout {
    fn drop(&mut self) {
        if !self.keep_dir
            && let Err(error) = fs::remove_dir_all(&self.dir)
        {
            errln!("Warning: cannot remove {}: {error}", self.dir.display());
        }
    }
}

/// The name of the member with this index: `n1` for index 0.
pub(super) fn member_name(index: usize) -> String {
    format!("n{}", index + 1)
}

/// Creates the directory `dir_arg` or a temporary directory, and returns its absolute path.
fn create_dir(dir_arg: Option<PathBuf>) -> CliResult<PathBuf> {
    // A temporary directory that already exists is not ours.
    let may_exist = dir_arg.is_some();
    let dir = match dir_arg {
        Some(dir) => dir,
        None => env::temp_dir().join(format!("solder-demo-{}", process::id())),
    };

    let dir_error = |error: io::Error| {
        CliError::other(format!("{}: {error}. Choose another directory with --dir", dir.display()))
    };
    DirBuilder::new().mode(0o700).recursive(may_exist).create(&dir).map_err(dir_error)?;
    fs::canonicalize(&dir).map_err(dir_error)
}

/// Appends a path, which need not be valid UTF-8, to a flag.
fn path_flag(flag: &str, path: &Path) -> OsString {
    let mut argument = OsString::from(flag);
    argument.push(path);
    argument
}

/// The content of `PORTS_FILE`: one line for each member.
fn format_ports(ports: &[MemberPorts]) -> String {
    ports.iter().map(|MemberPorts { client, peer }| format!("{client} {peer}\n")).collect()
}

fn parse_ports(text: &str) -> Option<Vec<MemberPorts>> {
    let mut ports = Vec::new();
    for line in text.lines() {
        let (client, peer) = line.split_once(' ')?;
        ports.push(MemberPorts { client: client.parse().ok()?, peer: peer.parse().ok()? });
    }

    if ports.is_empty() { None } else { Some(ports) }
}

/// Quotes a word for a shell, unless it has no special characters.
fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        quote::shell(word)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use rustix::io::Errno;
    use rustix::net::{self, AddressFamily, SocketType};
    use solder_base::system::listen;

    use super::*;

    #[test]
    fn parses_one_pair_of_ports_per_line() {
        let expected =
            vec![MemberPorts { client: 1, peer: 2 }, MemberPorts { client: 3, peer: 65535 }];

        assert_eq!(parse_ports("1 2\n3 65535\n"), Some(expected));
    }

    #[test]
    fn the_ports_are_reserved_before_the_members_start() {
        let dir = tempfile::tempdir().unwrap();
        let layout = DemoLayout::create(Some(dir.path().to_owned()), 2).unwrap();

        for port in layout.ports.iter().flat_map(|ports| [ports.client, ports.peer]) {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let other_socket = net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();

            assert_eq!(net::bind(&other_socket, &address), Err(Errno::ADDRINUSE));
            listen(address).expect("a member can use its port");
        }
    }

    #[test]
    fn rejects_a_corrupt_ports_file() {
        for bad in ["", "1\n", "1 65536\n", "1 2\n\n"] {
            assert_eq!(parse_ports(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn quotes_only_words_with_special_characters() {
        assert_eq!(shell_quote("--a=http://b:1,c"), "--a=http://b:1,c");
        assert_eq!(shell_quote("/my dir/it's"), r"'/my dir/it'\''s'");
    }
}
