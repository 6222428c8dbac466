//! Sets up the demo cluster's directory and loopback ports, and builds the command line of each
//! member.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::house;
use crate::commands::server::serve::PARENT_PID_VAR;
use crate::commands::tools::render::quote;
use crate::{CliError, CliResult};

/// A file in the directory with the ports, so that a later demo with the same data uses the same
/// ones.
const PORTS_FILE: &str = "ports";

/// The demo cluster's directory and ports. Dropping it removes the directory, unless `--dir` was
/// given.
pub(super) struct DemoLayout {
    pub(super) dir: PathBuf,
    binary: PathBuf,
    /// For each member, the ports for clients and for peers.
    ports: Vec<[u16; 2]>,
    keep_dir: bool,
    /// True unless the directory holds the data of an earlier demo.
    pub(super) is_new: bool,
}

impl DemoLayout {
    /// Uses the directory `dir_arg`, or creates a temporary directory.
    pub(super) fn create(dir_arg: Option<PathBuf>, members: usize) -> CliResult<DemoLayout> {
        let binary = std::env::current_exe()
            .map_err(|error| CliError::other(format!("cannot find this binary: {error}")))?;
        let keep_dir = dir_arg.is_some();
        let dir = dir_arg.unwrap_or_else(|| {
            std::env::temp_dir().join(format!("solder-demo-{}", std::process::id()))
        });
        let failed = |error: io::Error| {
            CliError::other(format!(
                "{}: {error}. Choose another directory with --dir",
                dir.display()
            ))
        };
        // An existing directory of this name is not ours.
        DirBuilder::new().mode(0o700).recursive(keep_dir).create(&dir).map_err(failed)?;
        let dir = fs::canonicalize(&dir).map_err(failed)?;
        let mut layout = DemoLayout {
            is_new: !dir.join(PORTS_FILE).exists(),
            dir,
            binary,
            ports: Vec::new(),
            keep_dir,
        };
        layout.ports = layout.load_or_pick_ports(members)?;
        if cfg!(feature = "gpio") {
            layout.write_configs().map_err(|error| CliError::file(&layout.dir, &error))?;
        }
        Ok(layout)
    }

    /// Creates the sensor files and writes each board's config file.
    fn write_configs(&self) -> io::Result<()> {
        house::start_sensors(&self.dir, self.members())?;
        for index in 0..self.members() {
            fs::write(self.dir.join(config_name(index)), house::config(&self.dir, index))?;
        }
        Ok(())
    }

    fn load_or_pick_ports(&self, members: usize) -> CliResult<Vec<[u16; 2]>> {
        let path = self.dir.join(PORTS_FILE);
        let failed = |error: io::Error| CliError::file(&path, &error);
        match fs::read_to_string(&path) {
            Ok(text) => {
                let ports = parse_ports(&text).ok_or_else(|| {
                    CliError::other(format!(
                        "{} is corrupt. Remove {}",
                        path.display(),
                        self.dir.display()
                    ))
                })?;
                if ports.len() == members {
                    return Ok(ports);
                }
                let (dir, size) = (self.dir.display(), ports.len());
                Err(CliError::other(format!(
                    "{dir} holds a demo of a different size. Pass --size {size}, or another --dir"
                )))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if fs::read_dir(&self.dir).map_err(failed)?.next().is_some() {
                    return Err(CliError::other(format!(
                        "{} is not empty. Choose another --dir",
                        self.dir.display()
                    )));
                }
                let ports = free_ports(members)
                    .map_err(|error| CliError::other(format!("no free ports: {error}")))?;
                let lines: String =
                    ports.iter().map(|[client, peer]| format!("{client} {peer}\n")).collect();
                fs::write(&path, lines).map_err(failed)?;
                Ok(ports)
            }
            Err(error) => Err(failed(error)),
        }
    }

    pub(super) fn members(&self) -> usize {
        self.ports.len()
    }

    /// The URL of the web UI.
    pub(super) fn web_ui_url(&self) -> String {
        format!("{}/", self.url(0, false))
    }

    /// The lamp that the button of the first member switches.
    pub(super) fn lamp(&self) -> String {
        format!("n{}/lamp", self.members().min(2))
    }

    pub(super) fn url(&self, index: usize, peer: bool) -> String {
        format!("http://127.0.0.1:{}", self.ports[index][usize::from(peer)])
    }

    fn arguments(&self, index: usize) -> Vec<OsString> {
        let cluster: Vec<String> = (0..self.members())
            .map(|other| format!("n{}={}", other + 1, self.url(other, true)))
            .collect();
        let (client, peer) = (self.url(index, false), self.url(index, true));
        let in_dir = |flag: &str, name: &str| {
            OsString::from_iter([flag.into(), self.dir.join(name).into_os_string()])
        };
        let mut args: Vec<OsString> = vec![
            "serve".into(),
            format!("--name=n{}", index + 1).into(),
            in_dir("--data-dir=", &format!("n{}", index + 1)),
            format!("--listen-client-urls={client}").into(),
            format!("--advertise-client-urls={client}").into(),
            format!("--listen-peer-urls={peer}").into(),
            format!("--initial-advertise-peer-urls={peer}").into(),
            format!("--initial-cluster={}", cluster.join(",")).into(),
        ];
        if cfg!(feature = "gpio") {
            args.extend([in_dir("--config-file=", &config_name(index)), "--gpio=simulated".into()]);
        }
        args
    }

    /// Builds the command that starts a member. Removes inherited `SOLDER_` variables, which are
    /// meant for another server.
    pub(super) fn command(&self, index: usize) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(self.arguments(index)).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let is_ours = |name: &OsString| name.to_string_lossy().starts_with("SOLDER_");
        for (name, _) in std::env::vars_os().filter(|(name, _)| is_ours(name)) {
            command.env_remove(name);
        }
        command.env(PARENT_PID_VAR, std::process::id().to_string());
        command
    }

    /// The command line as a user would type it.
    pub(super) fn command_line(&self, index: usize) -> String {
        let words =
            self.arguments(index).into_iter().map(|word| shell_quote(&word.to_string_lossy()));
        [shell_quote(&self.binary.to_string_lossy())]
            .into_iter()
            .chain(words)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The text that explains how to use the cluster.
    pub(super) fn welcome(&self, pids: impl Iterator<Item = u32>) -> String {
        let all: Vec<String> = (0..self.members()).map(|index| self.url(index, false)).collect();
        let end = if self.keep_dir {
            format!("The data stays in {}", self.dir.display())
        } else {
            format!("The demo then removes {}", self.dir.display())
        };
        let pids: Vec<String> = pids.map(|pid| pid.to_string()).collect();
        let devices = if cfg!(feature = "gpio") {
            format!(
                "\n\nEach member has a simulated button and lamp. \
                 n1/button switches {}:\n\n  solder gpio press n1/button\n  solder \
                 gpio list\n  solder gpio automations",
                self.lamp()
            )
        } else {
            String::new()
        };
        let failover = match (self.members(), pids.join(", ")) {
            (..3, _) => {
                "Failover needs at least 3 members. To test it, start a demo with --size 3."
                    .to_owned()
            }
            (_, pids) => {
                format!(
                    "To test failover, kill one of the processes {pids}. The others keep running."
                )
            }
        };
        format!(
            "\nThe demo is running. Press Ctrl-C to stop it. {end}.\n\nOpen the web UI:\n\n  \
             {}\n\nIn another terminal:\n\n  export SOLDER_ENDPOINTS={}\n  solder put greeting \
             hello\n  solder get greeting\n  solder endpoint status -w table\n  curl \
             {}/kv/greeting{devices}\n\n{failover}\n\n",
            self.web_ui_url(),
            all.join(","),
            all[0],
        )
    }
}

impl Drop for DemoLayout {
    fn drop(&mut self) {
        if !self.keep_dir
            && let Err(error) = fs::remove_dir_all(&self.dir)
        {
            eprintln!("solder: cannot remove {}: {error}", self.dir.display());
        }
    }
}

fn config_name(index: usize) -> String {
    format!("n{}.toml", index + 1)
}

fn parse_ports(text: &str) -> Option<Vec<[u16; 2]>> {
    let line = |line: &str| {
        let (client, peer) = line.split_once(' ')?;
        Some([client.parse().ok()?, peer.parse().ok()?])
    };
    text.lines().map(line).collect::<Option<Vec<_>>>().filter(|ports| !ports.is_empty())
}

/// Picks free ports. All listeners stay open until the end, so the ports are distinct.
fn free_ports(members: usize) -> io::Result<Vec<[u16; 2]>> {
    let listeners = (0..2 * members).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    let listeners = listeners.collect::<io::Result<Vec<_>>>()?;
    let pair =
        |pair: &[TcpListener]| Ok([pair[0].local_addr()?.port(), pair[1].local_addr()?.port()]);
    listeners.chunks_exact(2).map(pair).collect()
}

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
    use super::*;

    #[test]
    fn ports_are_read_as_they_were_written() {
        assert_eq!(parse_ports("1 2\n3 65535\n"), Some(vec![[1, 2], [3, 65535]]));
        for bad in ["", "1\n", "1 65536\n", "1 2\n\n"] {
            assert_eq!(parse_ports(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn words_for_a_shell() {
        assert_eq!(shell_quote("--a=http://b:1,c"), "--a=http://b:1,c");
        assert_eq!(shell_quote("/my dir/it's"), r"'/my dir/it'\''s'");
    }
}
