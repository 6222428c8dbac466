//! Tests boards whose clocks are corrected. libfaketime shifts each server's clock, and a directory
//! replaces the files that tell it about boots and NTP.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

use serde_json::{Value, json};
use solder_base::logging::format_utc;
use test_support::cluster::unsigned;
use test_support::skip;
use test_support::wait::until;

use super::site::Site;

/// Longer than any test takes, and much shorter than the corrections.
const TOLERANCE_S: u64 = 1800;

const NTP_MARKER: &str = "run/systemd/timesync/synchronized";

struct FakeClock(PathBuf);

impl FakeClock {
    fn write(&self, file: &str, text: &str) {
        let path = self.0.join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        solder_base::system::write_atomic(&path, text).expect("free space");
    }

    /// `offset` is the difference from the real time, such as `-3d`.
    fn set(&self, offset: &str) {
        self.write("offset", offset);
    }

    fn synchronize(&self, offset: &str) {
        self.set(offset);
        self.write(NTP_MARKER, "");
    }

    fn boot(&self, offset: &str) {
        solder_base::system::if_exists(fs::remove_dir_all(self.0.join("run")))
            .expect("a writable directory");
        fs::create_dir_all(self.0.join("run")).expect("a directory");
        self.write("proc/sys/kernel/random/boot_id", &fastrand::u64(..).to_string());
        self.set(offset);
    }
}

/// Creates stopped boards whose unconfirmed clocks have these offsets.
fn boards<const N: usize>(offsets: [&str; N]) -> Option<(Site, [FakeClock; N])> {
    if env::var_os("SOLDER_RUNNER").is_some()
        || !cfg!(all(target_env = "gnu", target_pointer_width = "64"))
    {
        skip::unsupported("libfaketime needs a native build with glibc");
        return None;
    }
    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", env::consts::ARCH);
    if !Path::new(&library).exists() {
        skip::missing("the package faketime");
        return None;
    }

    let mut site = Site::build(N)?;
    let clocks = std::array::from_fn(|board| {
        let clock = FakeClock(site.scratch.path().join(format!("clock{board}")));
        clock.boot(offsets[board]);
        let root = clock.0.display().to_string();
        for (name, value) in [
            ("LD_PRELOAD", library.as_str()),
            ("FAKETIME_TIMESTAMP_FILE", &format!("{root}/offset")),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
            ("RUNTIME_DIRECTORY", &format!("{root}/run")),
            ("SOLDER_TEST_CLOCK_ROOT", &root),
        ] {
            site.boards[board].set_env(name, value);
        }
        clock
    });
    Some((site, clocks))
}

fn start(site: &mut Site, flags: &[&str]) {
    site.serve(0, flags);
    site.wait_until_serving(0);
}

fn run(site: &Site, board: usize, arguments: &[&str]) -> String {
    let result = site.command(board, arguments);
    assert_eq!(result.status, 0, "{arguments:?}: {result:?}");
    result.output
}

/// Returns the bearer token.
fn new_token(site: &Site, board: usize, name: &str, ttl: &str) -> String {
    let output = run(site, board, &["access", "new", name, "--ttl", ttl]);
    let (_, rest) = output.split_once(&format!("/access/{name}#")).expect("a URL");
    format!("{name}.{}", rest.split_once('.').expect("a secret").0)
}

/// Returns whether a board accepts the token for a read that needs no quorum.
fn accepts(site: &Site, board: usize, token: &str) -> bool {
    accepts_at(site, board, &format!("https://{}", site.net().address(board, 2379)), token)
}

fn accepts_at(site: &Site, board: usize, origin: &str, token: &str) -> bool {
    let header = format!("Authorization: Bearer {token}");
    let body = r#"{"key":"YQ==","serializable":true}"#;
    let url = &format!("{origin}/v3/kv/range");
    let mut status = String::new();
    until("the board responds", || {
        status = site
            .curl(board, &["-o", "/dev/null", "-w", "%{http_code}", "-H", &header, "-d", body, url])
            .output;
        status == "200" || status == "401"
    });
    status == "200"
}

/// Tokens are hidden from clients, so this searches the WAL.
fn has_dated_token(site: &Site) -> bool {
    let segments = fs::read_dir(site.boards[0].data_dir().join("wal")).expect("a WAL");
    let mut contents = segments.flatten().filter_map(|segment| fs::read(segment.path()).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains("until_s"))
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("the clock is set").as_secs()
}

fn is_recent(unix_s: u64) -> bool {
    unix_s.abs_diff(now_s()) < TOLERANCE_S
}

#[test]
fn corrections_do_not_shorten_tokens_or_invitations() {
    let Some((mut site, clocks)) = boards(["-3d", "-9d", "+9d"]) else { return };
    start(&mut site, &[]);
    let url = site.invite(0, &[]);
    site.join(1, &url);
    let tokens = [new_token(&site, 0, "leader", "48h"), new_token(&site, 1, "learner", "48h")];
    assert!(accepts(&site, 0, &tokens[0]));

    clocks[0].synchronize("+0");
    assert!(accepts(&site, 0, &tokens[0]));
    site.boards[1].kill();
    clocks[1].boot("-9d");
    site.join(1, &url);
    clocks[1].synchronize("+0");

    site.join(2, &url);
    for board in site.all() {
        until("the tokens work", || tokens.iter().all(|token| accepts(&site, board, token)));
    }
}

#[test]
fn downtime_counts_once_a_confirmed_clock_has_dated_the_token() {
    let Some((mut site, [clock])) = boards(["-3d"]) else { return };
    start(&mut site, &[]);
    let token = new_token(&site, 0, "guest", "48h");

    assert!(!has_dated_token(&site));
    clock.synchronize("+0");
    until("the token has a date", || has_dated_token(&site));
    run(&site, 0, &["put", "committed", "yes"]);

    for (offset, is_valid) in [("+47h", true), ("+49h", false)] {
        site.boards[0].kill();
        clock.boot(offset);
        clock.synchronize(offset);
        start(&mut site, &[]);
        assert_eq!(accepts(&site, 0, &token), is_valid, "at {offset}");
    }
    until("the token is deleted", || !run(&site, 0, &["access", "list"]).contains("guest"));
}

#[test]
fn a_token_survives_the_correction_of_a_wrongly_confirmed_clock() {
    let Some((mut site, [clock])) = boards(["-3d"]) else { return };
    clock.synchronize("-3d");
    start(&mut site, &[]);
    let token = new_token(&site, 0, "guest", "48h");

    clock.set("+0");
    assert!(accepts(&site, 0, &token));
}

#[test]
fn a_token_expires_for_good_without_ntp_or_a_quorum() {
    let Some((mut site, clocks)) = boards(["+0", "+0"]) else { return };
    start(&mut site, &[]);
    let url = site.invite(0, &[]);
    site.join(1, &url);
    let lasting = new_token(&site, 0, "lasting", "48h");
    let brief = new_token(&site, 0, "brief", "20s");
    until("the learner has the token", || accepts(&site, 1, &brief));

    site.boards[0].kill();
    clocks[1].set("-3d");
    until("the token expires", || !accepts(&site, 1, &brief));
    until("the expiry is saved", || site.boards[1].data_dir().join("tls/expired-tokens").exists());

    site.boards[1].terminate();
    clocks[1].boot("-3d");
    site.boards[1].spawn();
    until("the learner has loaded its tokens", || accepts(&site, 1, &lasting));
    assert!(!accepts(&site, 1, &brief));
}

#[test]
fn a_jwt_lasts_for_its_ttl_whatever_the_clock_shows() {
    let Some((mut site, [clock])) = boards(["+0"]) else { return };
    clock.write("key", "secret");
    let jwt =
        format!("--auth-token=jwt,priv-key={}/key,sign-method=HS256,ttl=15s", clock.0.display());
    start(&mut site, &[&jwt, "--bcrypt-cost=4"]);
    run(&site, 0, &["user", "add", "root:password"]);
    run(&site, 0, &["user", "grant-role", "root", "root"]);
    run(&site, 0, &["auth", "enable"]);
    let login =
        site.ask(0, "/v3/auth/authenticate", &json!({"name": "root", "password": "password"}));
    let login = login.expect("a login");
    let token = login["token"].as_str().expect("a token");

    clock.set("+3d");
    assert!(accepts_at(&site, 0, "http://127.0.0.1:2379", token));
    clock.set("-3d");
    until("the login expires", || !accepts_at(&site, 0, "http://127.0.0.1:2379", token));
}

/// The times of all saved entries of the device history.
fn history_times(site: &Site) -> Vec<u64> {
    let mut times = Vec::new();
    for file in fs::read_dir(site.boards[0].data_dir().join("past")).into_iter().flatten().flatten()
    {
        let text = fs::read_to_string(file.path()).unwrap_or_default();
        times.extend(
            text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()?[0].as_u64()),
        );
    }
    times
}

#[test]
fn saved_history_moves_only_with_the_clock_that_dated_it() {
    let Some((mut site, [clock])) = boards(["+0"]) else { return };
    clock.write(
        "solder.toml",
        "gpio = 'simulated'\n[devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n",
    );
    let config = format!("--config-file={}/solder.toml", clock.0.display());

    // Each correction must leave the entries of the earlier boots in place.
    for offset in ["-3d", "+5d"] {
        clock.boot(offset);
        start(&mut site, &[&config]);
        until("the lamp is on", || site.command(0, &["gpio", "set", "n1/lamp", "on"]).status == 0);
        site.boards[0].terminate();
        let before = history_times(&site);
        assert!(before.iter().any(|at_s| !is_recent(*at_s)), "{before:?}");

        clock.set("+0");
        start(&mut site, &[&config]);
        until("the saved entries are corrected", || {
            history_times(&site).into_iter().all(is_recent)
        });
        site.boards[0].terminate();
        let after = history_times(&site);
        assert!(after.len() >= before.len() && after.iter().copied().all(is_recent), "{after:?}");
    }
}

#[test]
fn the_times_of_roles_and_failed_services_follow_a_correction() {
    let Some((mut site, clocks)) = boards(["-3d", "+0"]) else { return };
    start(&mut site, &[]);
    let url = site.invite(0, &[]);
    site.join(1, &url);
    run(&site, 0, &["service", "add", "web", "--port", "9"]);
    let failing_since = || {
        let value = run(&site, 0, &["get", "services/web/n1", "--print-value-only"]);
        Some(serde_json::from_str::<Value>(&value).ok()?["since"].as_str()?.to_owned())
    };
    until("the service fails", || failing_since().is_some());

    clocks[0].set("+0");
    until("the failure is recent", || failing_since() > Some(format_utc(now_s() - TOLERANCE_S)));
    until("both roles are recent", || {
        let response = site.ask(1, "/v3/cluster/roles", &json!({})).unwrap_or_default();
        let roles = response["roles"].as_array().into_iter().flatten();
        roles.filter(|role| is_recent(unsigned(&role["since"]))).count() == 2
    });
}
