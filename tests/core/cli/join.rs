//! `solder join` writes an invite URL to the service's config file, restarts the service, and waits
//! until the server is a member.
//!
//! No real join happens here: `tests/core/cluster/joining` covers that. The fake systemd reports a fixed
//! state, and an ordinary server responds at the service's address.
//!
//! An invite URL, `https://HOST/join/ID#SECRET.PIN`, lets a new board join a cluster. It is stored
//! as the setting `discovery`. The service's directory holds `solder.toml` and the data directory
//! `data`. `start_count` counts the restarts that the command has requested.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use solder_base::system::local_server::REJECTED_ERRNO;
use test_support::files::file_names;
use test_support::server::free_address;
use test_support::{Server, Service, assert_contains, golden};

/// States that `systemctl show` reports.
const RUNNING: &str = "ActiveState=active\nSubState=running\n";
const FAILING: &str = "ActiveState=activating\nSubState=auto-restart\nStatusText=it has ended\n";

/// The invite URL has a secret, so only the owner and the service's group may read the config file.
const CONFIG_MODE: u32 = 0o640;

struct JoinFixture {
    service: Service,
    /// A well-formed invite URL that leads to no server.
    url: String,
    /// Responds at the service's address, so the command finds a member called `kitchen` there.
    _server: Server,
}

impl JoinFixture {
    /// `systemd_state` is what `systemctl show` prints from now on. A restart starts no process.
    fn new(systemd_state: &str) -> JoinFixture {
        let server = Server::new().args("--name=kitchen").started();
        let service = Service::stopped(server.address(), "");
        service.fake_state(systemd_state);

        let secret = "0123456789abcdef".repeat(2);
        let pin = secret.repeat(2);
        let url = format!("https://{}/join/0123456789abcdef#{secret}.{pin}", free_address());
        JoinFixture { service, url, _server: server }
    }

    fn config(&self) -> String {
        self.service.read("solder.toml")
    }

    /// Runs `solder join URL`, which must succeed without a warning.
    #[track_caller]
    fn join(&self) {
        let output = self.service.cli().run(["join", &self.url]);
        assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
    }
}

#[test]
fn adds_the_url_to_the_config_file_and_restarts_the_service() {
    let fixture = JoinFixture::new(RUNNING);
    let JoinFixture { service, url, .. } = &fixture;
    let head = "# Mine.\nname = \"x\"\n#discovery = \"..\"\n";
    let tail = fixture.config();
    service.write("solder.toml", &format!("{head}{tail}"));

    // A mail program has wrapped the URL that the user pastes.
    let pasted = format!("{}\r\n", url.replace('#', "\r\n  #"));
    let output = service.cli().stdin(pasted).run("join");

    assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
    golden::assert_message("result", &output.stdout);
    // The new setting goes below its commented-out example, and the other lines are unchanged.
    assert_eq!(fixture.config(), format!("{head}discovery = \"{url}\"\n{tail}"));
    assert_eq!(fs::metadata(service.path("solder.toml")).unwrap().mode() & 0o777, CONFIG_MODE);
    assert_eq!(service.start_count(), 1);
}

#[test]
fn changes_the_drop_in_file_that_has_the_old_url() {
    let fixture = JoinFixture::new(RUNNING);
    let JoinFixture { service, url, .. } = &fixture;
    let main_config = fixture.config();
    fs::create_dir(service.path("conf.d")).unwrap();
    service.write("conf.d/cluster.toml", "discovery = 'mdns'\n");

    fixture.join();

    assert_eq!(service.read("conf.d/cluster.toml"), format!("discovery = \"{url}\"\n"));
    assert_eq!(fixture.config(), main_config);
}

/// The command usually takes the service's group from the data directory.
#[test]
fn without_a_data_directory_takes_the_group_from_the_unit() {
    let fixture = JoinFixture::new(RUNNING);
    let JoinFixture { service, url, .. } = &fixture;
    fs::remove_dir(service.path("data")).unwrap();
    let config_before = fixture.config();

    golden::assert_message("unit has no group", &service.cli().fails(["join", url]));
    assert_eq!(fixture.config(), config_before);
    assert_eq!(service.start_count(), 0);

    let group = fs::metadata(service.dir()).unwrap().gid();
    service.fake_state(&format!("{RUNNING}Group={group}\n"));
    fixture.join();

    let metadata = fs::metadata(service.path("solder.toml")).unwrap();
    assert_eq!(metadata.mode() & 0o777, CONFIG_MODE);
    assert_eq!(metadata.gid(), group);
}

#[test]
fn restores_the_config_file_if_the_server_fails_to_join() {
    let fixture = JoinFixture::new(FAILING);
    let config_before = fixture.config();

    let stderr = fixture.service.cli().fails(["join", &fixture.url]);

    golden::assert_message("error", &stderr);
    assert_eq!(fixture.config(), config_before);
    // One start with the URL, and one with the old config file.
    assert_eq!(fixture.service.start_count(), 2);
}

#[test]
fn recognizes_a_rejected_board_whatever_its_server_says() {
    let fixture = JoinFixture::new(&format!("{FAILING}StatusErrno={REJECTED_ERRNO}\n"));

    assert_contains(&fixture.service.cli().fails(["join", &fixture.url]), "join --fresh");
}

#[test]
fn rejects_an_unusable_url_without_restarting_the_service() {
    // The state is irrelevant, because the command must fail before it restarts the service.
    let fixture = JoinFixture::new("");
    let JoinFixture { service, url, .. } = &fixture;
    let config = format!("initial-cluster = 'a=http://{}'\nname = 'a'\n", free_address());
    service.write("solder.toml", &config);
    let files_before = file_names(service.dir());

    for (label, input) in [
        ("conflicts with initial-cluster", url.as_str()),
        ("not an invite URL", "http://x"),
        ("mdns", "mdns"),
    ] {
        golden::assert_message(label, &service.cli().stdin(input).fails("join -"));
    }

    assert_eq!(fixture.config(), config);
    assert_eq!(file_names(service.dir()), files_before);
    assert_eq!(service.start_count(), 0);
}

/// `--replace NAME` makes the new board take the place of an old member. A later join without the
/// flag must clear that setting.
#[test]
fn replace_applies_to_one_join_only() {
    let fixture = JoinFixture::new(RUNNING);

    // The fixture's server is a member already, so it does not replace `attic`.
    let output = fixture.service.cli().run(["join", "--replace", "attic", &fixture.url]);
    assert_eq!(output.code, Some(1), "{output:?}");
    golden::assert_message("result", &output.stdout);
    golden::assert_message("error", &output.stderr);
    assert_contains(&fixture.config(), "\nreplace = \"attic\"\n");

    fixture.join();
    // The command clears the setting by writing an empty name, which counts as unset.
    assert_contains(&fixture.config(), "\nreplace = \"\"\n");
}

/// `--fresh` lets a board that already has data join with an empty data directory.
#[test]
fn fresh_moves_the_old_data_to_a_backup() {
    let fixture = JoinFixture::new(RUNNING);
    let JoinFixture { service, url, .. } = &fixture;
    service.write("data/old", "x");

    let output = service.cli().run(["join", "--fresh", url]);

    assert!(output.is_success(), "{output:?}");
    golden::assert_message("result", &output.stdout);
    assert!(!service.path("data/old").exists());

    let backups = service.data_backups();
    assert_eq!(backups.len(), 1);
    let backup = backups[0].to_str().unwrap();
    assert_contains(backup, "/data.old-");
    golden::assert_message("note", &output.stderr.replace(backup, "BACKUP"));
}

#[test]
fn fresh_restores_the_old_data_if_the_server_fails_to_join() {
    let fixture = JoinFixture::new(FAILING);
    let JoinFixture { service, url, .. } = &fixture;
    service.write("data/old", "x");

    let stderr = service.cli().fails(["join", "--fresh", url]);

    golden::assert_message("error", &stderr);
    assert_eq!(service.read("data/old"), "x");
    assert!(service.data_backups().is_empty());
}

#[test]
fn the_list_of_invitations_has_headings_only_on_a_terminal() {
    let board = super::recovery::start_board("kitchen");
    board.cli().ok("invite");

    assert_eq!(board.cli().ok("invite list").lines().count(), 1);
    assert_contains(&board.cli().spawn_on_terminal("invite list").wait().stdout, "ID, role, ");
}
