//! A board where Solder runs as a service. A script stands for systemd, and starts the real server.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use tempfile::TempDir;
use test_support::program;
use test_support::server::free_address;

use super::board::Ended;

/// With a file `broken`, the next start and each reload fail. A reload does not wait for the
/// server.
/// With a file `retrying`, the service is between two failed starts.
const SYSTEMCTL: &str = r#"#!/bin/sh
cd "$SYSTEMD"
# The server holds its ports and locks until its last thread has exited.
runs() { grep -qs '^State:.[^ZX]' "/proc/$(cat pid)"/task/*/status; }
stop() {
    if runs; then kill "$(cat pid)"; fi
    while runs; do sleep 0.05; done
    # Another process may get the same ID.
    echo 0 >pid
}
case "$1" in
    stop) stop ;;
    reload) [ ! -e broken ] && runs && kill -HUP "$(cat pid)" ;;
    restart)
        stop
        echo x >>restarts
        if [ -e broken ]; then
            rm broken
            exit 0
        fi
        env -i PATH="$PATH" CONFIGURATION_DIRECTORY="$SYSTEMD" STATE_DIRECTORY="$SYSTEMD/data" SOLDER_BCRYPT_COST=4 \
            $SOLDER serve >>log 2>&1 </dev/null &
        echo $! >pid
        ;;
    show)
        echo "LoadState=loaded"
        echo "InvocationID=$(wc -l <restarts)"
        if runs; then echo "ActiveState=active"; else echo "ActiveState=failed"; echo "StatusText=it is broken"; fi
        if [ -e retrying ]; then echo "ActiveState=activating"; echo "SubState=auto-restart"; fi
        ;;
esac
"#;

pub(super) struct Service {
    dir: TempDir,
    pub(super) address: String,
}

impl Service {
    pub(super) fn start() -> Service {
        Service::with("listen-peer-urls = \"http://127.0.0.1:0\"\nname = \"kitchen\"\n")
    }

    /// Starts a service with these lines in its config file.
    pub(super) fn with(config: &str) -> Service {
        let service = Service {
            dir: TempDir::new().expect("a temporary directory"),
            address: free_address().to_string(),
        };
        let write = |name: &str, text: &str| fs::write(service.path(name), text).expect("room");
        program::write_script(&service.path("systemctl"), SYSTEMCTL);
        write("restarts", "");
        write("pid", "0");
        write(
            "solder.toml",
            &format!("listen-client-urls = \"http://{}\"\n{config}", service.address),
        );
        fs::create_dir(service.path("data")).expect("room");
        service.systemctl("restart");
        service
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn set(&self, command: &mut std::process::Command) {
        let solder = program::command(env!("CARGO_BIN_EXE_solder"));
        let words: Vec<String> = std::iter::once(solder.get_program())
            .chain(solder.get_args())
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", self.dir.path().display()));
        command.env("SYSTEMD", self.dir.path()).env("SOLDER", words.join(" "));
        command
            .env("CONFIGURATION_DIRECTORY", self.dir.path())
            .env("STATE_DIRECTORY", self.path("data"));
    }

    pub(super) fn systemctl(&self, word: &str) {
        let mut command = std::process::Command::new(self.path("systemctl"));
        self.set(&mut command);
        assert!(command.arg(word).status().expect("it runs").success());
    }

    pub(super) fn command(&self, arguments: &[&str]) -> std::process::Command {
        let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
        self.set(&mut command);
        // The first command also waits for the server to start.
        command.env("SOLDER_COMMAND_TIMEOUT", "60s");
        command.env("SOLDER_ENDPOINTS", &self.address).args(arguments).stdin(Stdio::null());
        command
    }

    pub(super) fn run(&self, arguments: &[&str]) -> Ended {
        let ended = self.command(arguments).output().expect("it runs");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        (ended.status.code().expect("a status"), text(ended.stdout), text(ended.stderr))
    }

    /// Runs a command that must abort at the crash point `step`.
    pub(super) fn crash_at(&self, step: &str, arguments: &[&str]) {
        let mut command = program::command(env!("CARGO_BIN_EXE_solder"));
        self.set(&mut command);
        command.current_dir(self.dir.path()).env("SOLDER_TEST_DIE_AT", step);
        let output = command.args(arguments).stdin(Stdio::null()).output().expect("it runs");
        assert_eq!(output.status.code(), None, "{step} was not reached: {output:?}");
    }

    /// Tries again until the server that was started serves.
    pub(super) fn ok(&self, arguments: &[&str]) -> String {
        for _ in 0..600 {
            let (status, output, errors) = self.run(arguments);
            match status {
                0 => return output,
                _ if errors.contains("cannot connect") => {
                    std::thread::sleep(std::time::Duration::from_millis(50));
                }
                _ => panic!("{arguments:?}: {errors}"),
            }
        }
        panic!("{}", fs::read_to_string(self.path("log")).unwrap_or_default())
    }

    pub(super) fn aside(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.dir.path())
            .expect("readable")
            .map(|file| file.expect("a file").path());
        files.filter(|path| path.display().to_string().contains("/data.")).collect()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.systemctl("stop");
    }
}
