//! `solder join` on a board where Solder runs as a service; a script stands for systemd.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::Stdio;

use tempfile::TempDir;

use super::board::{Board, Ended};

const URL: &str = "https://127.0.0.1:1/join/0123456789abcdef#00112233445566778899aabbccddeeff.\
                   00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// The service is in this state after each restart.
const SYSTEMCTL: &str = r#"#!/bin/sh
cd "$SYSTEMD"
case "$1" in
    restart) echo x >>restarts ;;
    show)
        echo "LoadState=loaded"
        echo "InvocationID=$(wc -l <restarts)"
        cat state
        ;;
esac
"#;

struct Service {
    board: Board,
    dir: TempDir,
}

impl Service {
    fn new(state: &str, settings: &str) -> Service {
        let service =
            Service { board: Board::new(), dir: TempDir::new().expect("a temporary directory") };
        let write =
            |name: &str, text: &str| fs::write(service.dir.path().join(name), text).expect("room");
        test_support::program::write_script(&service.dir.path().join("systemctl"), SYSTEMCTL);
        write("restarts", "");
        fs::create_dir(service.dir.path().join("data")).expect("room");
        write("state", state);
        write("solder.toml", &settings.replace("ADDRESS", &service.board.0.address().to_string()));
        service
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).expect("it is there")
    }

    fn join(&self, input: &str, arguments: &[&str]) -> Ended {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = self.board.command(&[&["join"], arguments].concat());
        command
            .env("PATH", format!("{}:{path}", self.dir.path().display()))
            .env("SYSTEMD", self.dir.path());
        command
            .env("CONFIGURATION_DIRECTORY", self.dir.path())
            .env("STATE_DIRECTORY", self.dir.path().join("data"));
        let mut child = command.stdin(Stdio::piped()).spawn().expect("the command starts");
        // A command that has its URL does not read.
        let _ = child.stdin.take().expect("an input").write_all(input.as_bytes());
        let ended = child.wait_with_output().expect("the command ends");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        (ended.status.code().expect("a status"), text(ended.stdout), text(ended.stderr))
    }
}

#[test]
fn join_writes_the_settings_and_waits_for_the_member() {
    let settings =
        "# Mine.\nname = \"x\"\n#discovery = \"..\"\nlisten-client-urls = \"http://ADDRESS\"\n";
    let service = Service::new("ActiveState=active\nSubState=running\n", settings);
    let (status, output, errors) =
        service.join(&format!("{}\r\n", URL.replace('#', "\r\n  #")), &[]);
    assert!(
        status == 0 && errors.is_empty() && output.contains(" is a member of the cluster: "),
        "{output}{errors}"
    );
    let expected = format!(
        "# Mine.\nname = \"x\"\n#discovery = \"..\"\ndiscovery = \"{URL}\"\nlisten-client-urls = \"http://{}\"\n",
        service.board.0.address()
    );
    assert_eq!((service.read("solder.toml"), service.read("restarts")), (expected, "x\n".into()));
    let mode = fs::metadata(service.dir.path().join("solder.toml"))
        .expect("it is there")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o640, "the URL has a secret");
}

/// Then nothing but the unit says which group has to read the settings.
#[test]
fn join_on_a_board_whose_service_never_ran() {
    let settings = "listen-client-urls = \"http://ADDRESS\"\n";
    let service = Service::new("ActiveState=active\nSubState=running\n", settings);
    fs::remove_dir(service.dir.path().join("data")).expect("it is empty");
    let before = service.read("solder.toml");
    let (status, _, errors) = service.join("", &[URL]);
    assert!(status == 1 && errors.contains("`sudo systemctl start solder`"), "{errors}");
    assert_eq!((service.read("solder.toml"), service.read("restarts")), (before, String::new()));

    let group = fs::metadata(service.dir.path()).expect("it is there").gid();
    let state = format!("ActiveState=active\nSubState=running\nGroup={group}\n");
    fs::write(service.dir.path().join("state"), state).expect("room");
    let (status, _, errors) = service.join("", &[URL]);
    assert_eq!((status, errors.as_str()), (0, ""));
    let file = fs::metadata(service.dir.path().join("solder.toml")).expect("it is there");
    assert_eq!((file.mode() & 0o777, file.gid()), (0o640, group));
}

#[test]
fn join_leaves_the_settings_as_they_were_if_the_url_is_refused() {
    let settings = "listen-client-urls = \"http://ADDRESS\"\n";
    let service = Service::new(
        "ActiveState=activating\nSubState=auto-restart\nStatusText=it has ended\n",
        settings,
    );
    let before = service.read("solder.toml");
    let (status, output, errors) = service.join("", &[URL]);
    assert_eq!(
        (status, output.as_str(), errors.as_str()),
        (1, "", "Error: it has ended\nThe settings are unchanged\n")
    );
    assert_eq!((service.read("solder.toml"), service.read("restarts")), (before, "x\nx\n".into()));
}

#[test]
fn join_does_not_restart_a_service_that_could_not_start() {
    let service = Service::new("", "initial-cluster = \"a=http://10.0.0.1:2380\"\nname = \"a\"\n");
    let before = service.read("solder.toml");
    for (url, expected) in [
        (URL, "either --discovery or --initial-cluster"),
        ("http://x", "URL from `solder invite`"),
        ("mdns", "`mdns` does not identify a cluster"),
    ] {
        let (status, _, errors) = service.join(url, &["-"]);
        assert!(status == 1 && errors.contains(expected), "{errors}");
    }
    assert_eq!((service.read("solder.toml"), service.read("restarts")), (before, String::new()));
    assert_eq!(fs::read_dir(&service.dir).expect("readable").count(), 5, "nothing else is left");
}

/// The server here was a member before, so it takes no other's place.
#[test]
fn join_in_the_place_of_another_board() {
    let settings = "listen-client-urls = \"http://ADDRESS\"\n";
    let service = Service::new("ActiveState=active\nSubState=running\n", settings);
    let (status, output, errors) = service.join("", &["--replace", "attic", URL]);
    assert!(status == 1 && output.contains(" is a member of the cluster: "), "{output}{errors}");
    assert!(
        errors.contains("attic was not replaced, because this board was already a member"),
        "{errors}"
    );
    assert!(
        service.read("solder.toml").contains("\nreplace = \"attic\"\n"),
        "{}",
        service.read("solder.toml")
    );
    // A later join does not mean that board any more.
    let (status, _, errors) = service.join("", &[URL]);
    assert_eq!((status, errors.as_str()), (0, ""));
    assert!(
        service.read("solder.toml").contains("\nreplace = \"\"\n"),
        "{}",
        service.read("solder.toml")
    );
}

#[test]
fn join_without_the_data_that_a_board_has() {
    let settings = "listen-client-urls = \"http://ADDRESS\"\n";
    let start = |state: &str| {
        let service = Service::new(state, settings);
        fs::write(service.dir.path().join("data/mine"), "x").expect("room");
        service
    };
    let aside = |service: &Service| {
        let names = fs::read_dir(&service.dir)
            .expect("readable")
            .map(|file| file.expect("a file").file_name());
        names.filter(|name| name.to_string_lossy().starts_with("data.")).count()
    };
    let service = start("ActiveState=active\nSubState=running\n");
    let (status, output, errors) = service.join("", &["--fresh", URL]);
    assert!(status == 0 && output.contains(" is a member of the cluster: "), "{errors}");
    assert!(
        errors.starts_with("This board's old data is in ") && errors.contains("/data.old-"),
        "{errors}"
    );
    assert_eq!((service.dir.path().join("data/mine").exists(), aside(&service)), (false, 1));

    let service = start("ActiveState=activating\nSubState=auto-restart\nStatusText=it has ended\n");
    let (status, _, errors) = service.join("", &["--fresh", URL]);
    let expected = "Error: it has ended\nThe settings and the data are unchanged\n";
    assert_eq!((status, errors.as_str()), (1, expected));
    assert_eq!((service.read("data/mine").as_str(), aside(&service)), ("x", 0));
}

/// What the service refuses is refused by the command, too.
#[test]
fn check_config_reads_the_settings_of_the_service() {
    let service = Service::new("", "name = \"kitchen\"\n[devices.lamp]\nlien = \"GPIO17\"\n");
    let place = service.dir.path().display().to_string();
    let state = format!("ConfigurationDirectory={place}\nStateDirectory={place}/data\n");
    fs::write(service.dir.path().join("state"), state).expect("room");
    let check = |flags: &[&str]| {
        let mut command = service.board.command(&[&["check-config"], flags].concat());
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{place}:{path}")).env("SYSTEMD", &place);
        let ended = command.output().expect("it ends");
        String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
    };
    let told = check(&[]);
    assert!(
        told.starts_with(&format!("Error: {place}/solder.toml: line 3: device lamp: ")),
        "{told}"
    );
    fs::write(service.dir.path().join("solder.toml"), "name = \"kitchen\"\n").expect("room");
    let told = check(&[]);
    assert!(
        told.contains("name = \"kitchen\"")
            && told.contains(&format!("data-dir = \"{place}/data\"")),
        "{told}"
    );
    assert!(!check(&["--log-level=debug"]).contains("kitchen"), "flags describe another server");
}

#[test]
fn join_changes_the_drop_in_that_has_the_url() {
    let settings = "listen-client-urls = \"http://ADDRESS\"\n";
    let service = Service::new("ActiveState=active\nSubState=running\n", settings);
    let main_file = service.read("solder.toml");
    fs::create_dir(service.dir.path().join("conf.d")).unwrap();
    fs::write(service.dir.path().join("conf.d/cluster.toml"), "discovery = 'mdns'\n").unwrap();

    let (status, _, errors) = service.join("", &[URL]);

    assert_eq!(status, 0, "{errors}");
    assert_eq!(service.read("conf.d/cluster.toml"), format!("discovery = \"{URL}\"\n"));
    assert_eq!(service.read("solder.toml"), main_file);
}
