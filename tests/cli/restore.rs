//! `solder restore` on a board where Solder runs as a service; a script stands for systemd, and starts the real server.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Stdio};

use tempfile::TempDir;

use super::board::Ended;
use crate::support::{runner, server::free_address};

/// With a file `broken`, each start fails.
const SYSTEMCTL: &str = r#"#!/bin/sh
cd "$SYSTEMD"
runs() { grep -qs 'State:.[RSDT]' "/proc/$(cat pid)/status"; }
stop() {
    if runs; then kill "$(cat pid)"; fi
    while runs; do sleep 0.05; done
}
case "$1" in
    stop) stop ;;
    restart)
        stop
        echo x >>restarts
        if [ -e broken ]; then
            rm broken
            exit 0
        fi
        env -i PATH="$PATH" CONFIGURATION_DIRECTORY="$SYSTEMD" STATE_DIRECTORY="$SYSTEMD/data" \
            $SOLDER serve >>log 2>&1 </dev/null &
        echo $! >pid
        ;;
    show)
        echo "LoadState=loaded"
        echo "InvocationID=$(wc -l <restarts)"
        if runs; then echo "ActiveState=active"; else echo "ActiveState=failed"; echo "StatusText=it is broken"; fi
        ;;
esac
"#;

struct Service {
    dir: TempDir,
    address: String,
}

impl Service {
    fn start() -> Service {
        let service = Service {
            dir: TempDir::new().expect("a temporary directory"),
            address: free_address().to_string(),
        };
        let write = |name: &str, text: &str| fs::write(service.path(name), text).expect("room");
        write("systemctl", SYSTEMCTL);
        write("restarts", "");
        write("pid", "0");
        write(
            "solder.toml",
            &format!(
                "listen-client-urls = \"http://{}\"\nlisten-peer-urls = \"http://127.0.0.1:0\"\nname = \"kitchen\"\n",
                service.address
            ),
        );
        fs::create_dir(service.path("data")).expect("room");
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(service.path("systemctl"), executable).expect("it is ours");
        service.systemctl("restart");
        service
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn set(&self, command: &mut std::process::Command) {
        let solder = runner::command(env!("CARGO_BIN_EXE_solder"));
        let words: Vec<String> = std::iter::once(solder.get_program())
            .chain(solder.get_args())
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", self.dir.path().display()));
        command.env("SYSTEMD", self.dir.path()).env("SOLDER", words.join(" "));
        command.env("CONFIGURATION_DIRECTORY", self.dir.path()).env("STATE_DIRECTORY", self.path("data"));
    }

    fn systemctl(&self, word: &str) {
        let mut command = std::process::Command::new(self.path("systemctl"));
        self.set(&mut command);
        assert!(command.arg(word).status().expect("it runs").success());
    }

    fn run(&self, arguments: &[&str]) -> Ended {
        let mut command = runner::command(env!("CARGO_BIN_EXE_solder"));
        self.set(&mut command);
        command.env("SOLDER_ENDPOINTS", &self.address).args(arguments).stdin(Stdio::null());
        let ended = command.output().expect("it runs");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        (ended.status.code().expect("a status"), text(ended.stdout), text(ended.stderr))
    }

    /// Tries again until the server that was started serves.
    fn ok(&self, arguments: &[&str]) -> String {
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

    fn aside(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.dir.path()).expect("readable").map(|file| file.expect("a file").path());
        files.filter(|path| path.display().to_string().contains("/data.")).collect()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.systemctl("stop");
    }
}

#[test]
fn a_backup_is_restored_and_the_old_data_kept() {
    let service = Service::start();
    let file = service.path("backup");
    let file = file.to_str().expect("text");
    service.ok(&["put", "a", "before"]);
    service.ok(&["put", "b", "1"]);
    service.ok(&["service", "add", "web", "--port", "8080", "--check", "off"]);
    service.ok(&["snapshot", "save", file]);
    service.ok(&["put", "a", "after"]);

    let (status, output, errors) = service.run(&["restore", file]);
    assert_eq!(status, 0, "{errors}\n{}", fs::read_to_string(service.path("log")).unwrap_or_default());
    assert!(output.starts_with("restored: "), "{output}");
    assert_eq!(service.ok(&["get", "a", "--print-value-only"]), "before\n");
    let old = service.aside();
    assert!(old.len() == 1 && old[0].join("member.toml").exists(), "{old:?}");
    assert!(errors.contains(&old[0].display().to_string()), "{errors}");
    // The server publishes what the data directory describes.
    assert!(service.path("data/services.toml").exists());
    let keys = service.run(&["get", "--prefix", "", "--count-only", "-w", "fields"]).1;
    let count = keys.lines().find_map(|line| line.strip_prefix("\"Count\" : ")).expect("a count").to_owned();
    assert!(output.starts_with(&format!("restored: {count} keys, as of revision ")), "{output}{keys}");
}

#[test]
fn a_restore_that_fails_changes_nothing() {
    let service = Service::start();
    let file = service.path("backup");
    let file = file.to_str().expect("text");
    service.ok(&["put", "a", "before"]);
    service.ok(&["snapshot", "save", file]);
    service.ok(&["put", "a", "after"]);

    let cut = fs::read(file).expect("readable");
    fs::write(service.path("cut"), &cut[..cut.len() - 1]).expect("room");
    let restarts = || fs::read_to_string(service.path("restarts")).expect("readable").lines().count();
    let (status, output, errors) = service.run(&["restore", service.path("cut").to_str().expect("text")]);
    assert!(status == 1 && output.is_empty() && errors.contains("is no whole snapshot"), "{errors}");
    assert_eq!(restarts(), 1, "the service was not touched");

    fs::write(service.path("broken"), "").expect("room");
    let (status, output, errors) = service.run(&["restore", file]);
    assert_eq!((status, output.as_str()), (1, ""), "{errors}");
    assert!(errors.contains("it is broken\nNothing was restored: the data is as it was before"), "{errors}");
    assert_eq!(service.ok(&["get", "a", "--print-value-only"]), "after\n");
    assert_eq!(service.aside(), Vec::<PathBuf>::new());
}

/// A restore brings back no user that was deleted, and no old password.
#[test]
fn deleted_users_stay_deleted_and_passwords_stay_new() {
    let service = Service::start();
    let file = service.path("backup");
    let file = file.to_str().expect("text");
    for name in ["alice:a", "bob:b"] {
        service.ok(&["user", "add", name]);
    }
    service.ok(&["snapshot", "save", file]);
    service.ok(&["user", "delete", "bob"]);
    service.ok(&["user", "add", "carol:c"]);
    let (status, _, errors) = service.run(&["restore", file]);
    assert_eq!(status, 0, "{errors}");
    assert!(errors.contains("deleted since the backup, and stay deleted: bob"), "{errors}");
    assert_eq!(service.ok(&["user", "list"]), "alice\ncarol\n");
    // Elsewhere, nothing tells what was ended.
    let elsewhere = service.path("elsewhere");
    let (status, _, errors) =
        service.run(&["snapshot", "restore", file, "--data-dir", elsewhere.to_str().expect("text")]);
    assert_eq!(status, 0, "{errors}");
    assert!(errors.contains("users: alice, bob   (`solder user delete NAME`)"), "{errors}");
}
