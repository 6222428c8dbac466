//! Boards without a real-time clock boot with a wrong time, and NTP corrects it later. That must
//! neither shorten nor extend the lifetime of tokens, and stored times must follow the correction.
//!
//! libfaketime shifts each server's clock. A directory replaces the files from which the server
//! learns about reboots and NTP. A clock is *confirmed* once NTP reports that it is synchronized.
//!
//! An *access token*, from `solder access new`, lets a remote client use HTTPS. An *invitation*
//! lets a new board join. Both have a lifetime. The second board of a cluster is a learner, which
//! replicates but does not vote.
//!
//! A token ends at the earliest of four limits (`src/node/access/expiry.rs`). Three measure elapsed
//! time, which no jump of the clock affects: its lease on the leader, the issuing board's uptime
//! until that board reboots, and a whole lifetime from when a board loaded the token. The fourth is
//! an expiry date. The first board with a confirmed clock stores it, and only boards with a
//! confirmed clock check it. Only the date counts the time for which all boards were off.
//!
//! `LanFixture` runs real servers (boards) on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board
//! 1 is `n2`, and so on. `join` starts a board with a URL and waits until it serves reads. The
//! `spawn` methods start a board without waiting, and plain `spawn` reuses its last flags.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{env, fs};

use serde_json::{Value, json};
use solder_base::logging::format_utc;
use solder_base::system::{if_exists, write_atomic};
use test_support::cluster::u64_or_zero;
use test_support::{skip, wait};

use super::fixture::{CLIENT_PORT, LanFixture};

/// Longer than any test takes, and much shorter than the corrections.
const TOLERANCE_S: u64 = 1800;

/// One board's clock. An offset is the difference from the real time, such as `-3d`.
struct FakeClock {
    dir: PathBuf,
}

impl FakeClock {
    /// Makes the clock jump, without a confirmation.
    fn set(&self, offset: &str) {
        self.write("offset", offset);
    }

    /// Makes the clock jump, and confirms it.
    fn synchronize(&self, offset: &str) {
        self.set(offset);
        self.write("run/systemd/timesync/synchronized", "");
    }

    /// Simulates a reboot, after which the clock is unconfirmed. The server recognizes a reboot by
    /// the new boot ID. Removing `run` also removes NTP's marker file. Restarting a server without
    /// this call is a restart within the same boot.
    fn boot(&self, offset: &str) {
        if_exists(fs::remove_dir_all(self.dir.join("run"))).unwrap();
        fs::create_dir_all(self.dir.join("run")).unwrap();
        self.write("proc/sys/kernel/random/boot_id", &fastrand::u64(..).to_string());
        self.set(offset);
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(&path, text).unwrap();
    }
}

/// Creates stopped boards whose unconfirmed clocks have these offsets. Returns `None` if the test
/// must be skipped.
fn boards_with_clocks<const N: usize>(offsets: [&str; N]) -> Option<(LanFixture, [FakeClock; N])> {
    let library = find_libfaketime()?;
    let mut lan = LanFixture::new(N)?;

    let clocks = std::array::from_fn(|board| FakeClock { dir: lan.dir(board).join("clock") });
    for (board, clock) in clocks.iter().enumerate() {
        clock.boot(offsets[board]);
        let dir = clock.dir.to_str().unwrap();
        // libfaketime reads the offset from a file on every call, and shifts only the wall clock.
        lan.set_env(board, "LD_PRELOAD", &library);
        lan.set_env(board, "FAKETIME_TIMESTAMP_FILE", &format!("{dir}/offset"));
        lan.set_env(board, "FAKETIME_NO_CACHE", "1");
        lan.set_env(board, "FAKETIME_DONT_FAKE_MONOTONIC", "1");
        // The server looks in these directories for its runtime files, the boot ID and NTP's
        // marker.
        lan.set_env(board, "RUNTIME_DIRECTORY", &format!("{dir}/run"));
        lan.set_env(board, "SOLDER_TEST_CLOCK_ROOT", dir);
    }
    Some((lan, clocks))
}

fn find_libfaketime() -> Option<String> {
    let is_emulated = env::var_os("SOLDER_RUNNER").is_some();
    if is_emulated || !cfg!(all(target_env = "gnu", target_pointer_width = "64")) {
        skip::unsupported("libfaketime needs a native build with glibc");
        return None;
    }

    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", env::consts::ARCH);
    if !Path::new(&library).exists() {
        skip::missing("the package faketime");
        return None;
    }
    Some(library)
}

/// Creates an access token, and returns it in the form for an `Authorization` header.
fn new_token(lan: &LanFixture, board: usize, name: &str, ttl: &str) -> String {
    let url = lan.cli(board).ok(["access", "new", name, "--ttl", ttl]);
    // The URL ends with `/access/NAME#SECRET.FINGERPRINT`.
    let (_, fragment) = url.split_once(&format!("/access/{name}#")).unwrap();
    let (secret, _fingerprint) = fragment.split_once('.').unwrap();
    format!("{name}.{secret}")
}

/// Returns whether a board accepts an access token over HTTPS.
fn accepts(lan: &LanFixture, board: usize, token: &str) -> bool {
    let origin = format!("https://{}", lan.net().address(board, CLIENT_PORT));
    accepts_at(lan, board, &origin, token)
}

/// The request is a serializable read, so it needs no quorum.
fn accepts_at(lan: &LanFixture, board: usize, origin: &str, token: &str) -> bool {
    let header = format!("Authorization: Bearer {token}");
    // The key is `a` in base64. Only the HTTP status matters.
    let body = r#"{"key":"YQ==","serializable":true}"#;
    let url = format!("{origin}/v3/kv/range");
    let args = ["-o", "/dev/null", "-w", "%{http_code}", "-H", &header, "-d", body, &url];

    lan.curl(board).wait_for(args, |status| status == "200" || status == "401") == "200"
}

/// Returns whether board 0 has stored an absolute expiry time for a token. Clients cannot read
/// tokens, so this searches the WAL.
fn has_stored_expiry_time(lan: &LanFixture) -> bool {
    let contents = read_files(&lan.data_dir(0).join("wal"));
    assert!(!contents.is_empty(), "there is no WAL");
    // `until_s` is the field of a stored token that holds its expiry time.
    contents.iter().any(|segment| segment.contains("until_s"))
}

/// Returns the Unix times of all entries in board 0's saved device history. A board records the
/// state changes of its GPIO devices in the directory `past`. Each line is a JSON array that begins
/// with the time.
fn history_times(lan: &LanFixture) -> Vec<u64> {
    let mut times = Vec::new();
    for file in read_files(&lan.data_dir(0).join("past")) {
        for line in file.lines() {
            let entry: Value = serde_json::from_str(line).unwrap_or_default();
            times.extend(entry[0].as_u64());
        }
    }
    times
}

/// Reads the files in a directory. A running server may create and delete them at any time.
fn read_files(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let contents = entries.flatten().filter_map(|entry| fs::read(entry.path()).ok());
    contents.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn is_recent(unix_s: u64) -> bool {
    unix_s.abs_diff(now_s()) < TOLERANCE_S
}

#[test]
fn corrections_do_not_shorten_tokens_or_invitations() {
    let Some((mut lan, clocks)) = boards_with_clocks(["-3d", "-9d", "+9d"]) else { return };
    lan.start_with(0, &[]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    let leader_token = new_token(&lan, 0, "leader", "48h");
    let learner_token = new_token(&lan, 1, "learner", "48h");
    assert!(accepts(&lan, 0, &leader_token));

    // Both clocks jump forward by more than the tokens' 48 hours, one of them after a reboot. No
    // expiry date was stored while the clocks were unconfirmed, so nothing may expire.
    clocks[0].synchronize("+0");
    assert!(accepts(&lan, 0, &leader_token));
    lan.kill(1);
    clocks[1].boot("-9d");
    lan.restart(1);
    clocks[1].synchronize("+0");

    // The invitation is still valid, even for a board whose clock is nine days ahead.
    lan.join(2, &url);
    for board in lan.all() {
        wait::until("the board accepts both tokens", || {
            accepts(&lan, board, &leader_token) && accepts(&lan, board, &learner_token)
        });
    }
}

/// With an unconfirmed clock, a board cannot know the date on which a token expires. Once it has
/// stored that date, time that it spends powered off counts too.
#[test]
fn downtime_counts_once_a_confirmed_clock_has_set_the_expiry_time() {
    let Some((mut lan, [clock])) = boards_with_clocks(["-3d"]) else { return };
    lan.start_with(0, &[]);
    // The clock is unconfirmed, so the token gets a lifetime but no expiry date yet.
    let token = new_token(&lan, 0, "guest", "48h");
    assert!(!has_stored_expiry_time(&lan));

    clock.synchronize("+0");
    wait::until("the token has an expiry time", || has_stored_expiry_time(&lan));
    // Once this write is acknowledged, the expiry time is committed too.
    lan.cli(0).ok("put committed yes");

    // The stored date is about 48 hours from the real time. A reboot into a confirmed clock that is
    // 47 or 49 hours ahead looks like having been off for that long.
    for (downtime, is_valid) in [("+47h", true), ("+49h", false)] {
        lan.kill(0);
        clock.boot(downtime);
        clock.synchronize(downtime);
        lan.restart(0);
        assert_eq!(accepts(&lan, 0, &token), is_valid, "after {downtime}");
    }
    lan.cli(0).wait_for("access list", |list| !list.contains("guest"));
}

#[test]
fn a_token_survives_the_correction_of_a_wrongly_confirmed_clock() {
    let Some((mut lan, [clock])) = boards_with_clocks(["-3d"]) else { return };
    clock.synchronize("-3d");
    lan.start_with(0, &[]);
    let token = new_token(&lan, 0, "guest", "48h");

    // The token's date was computed from the wrong clock, so it is one day before the real time,
    // and this jump passes it. But a process ignores forward jumps after its clock was confirmed:
    // it cannot tell which time is right, and continues from the earlier time.
    clock.set("+0");

    assert!(accepts(&lan, 0, &token));
}

#[test]
fn a_token_expires_permanently_without_ntp_or_a_quorum() {
    let Some((mut lan, clocks)) = boards_with_clocks(["+0", "+0"]) else { return };
    lan.start_with(0, &[]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    let long_lived = new_token(&lan, 0, "long", "48h");
    let short_lived = new_token(&lan, 0, "short", "20s");
    wait::until("the learner has the token", || accepts(&lan, 1, &short_lived));

    // The only voter goes offline, and the learner's clock jumps back. Without a leader the lease
    // cannot expire, and without NTP there is no date. So only the 20 s since the learner loaded
    // the token can end it.
    lan.kill(0);
    clocks[1].set("-3d");
    wait::until("the token expires", || !accepts(&lan, 1, &short_lived));
    // Deleting the token needs a quorum, and a restart would grant it another 20 s. So the learner
    // records the expiry in a local file.
    wait::until("the expiry is saved", || lan.tls_dir(1).join("expired-tokens").exists());

    lan.stop(1);
    clocks[1].boot("-3d");
    lan.spawn(1);
    wait::until("the learner has loaded its tokens", || accepts(&lan, 1, &long_lived));
    assert!(!accepts(&lan, 1, &short_lived));
}

#[test]
fn a_jwt_lasts_for_its_ttl_whatever_the_clock_shows() {
    const ORIGIN: &str = "http://127.0.0.1:2379";
    let Some((mut lan, [clock])) = boards_with_clocks(["+0"]) else { return };
    let key = lan.dir(0).join("jwt-key");
    fs::write(&key, "secret").unwrap();
    let jwt_flag = format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=15s", key.display());
    lan.start_with(0, &[&jwt_flag, "--bcrypt-cost=4"]);
    lan.cli(0).ok("user add root:password");
    lan.cli(0).ok("user grant-role root root");
    lan.cli(0).ok("auth enable");

    let credentials = json!({"name": "root", "password": "password"});
    let login = lan.client(0).call("/v3/auth/authenticate", &credentials).unwrap();
    let token = login["token"].as_str().unwrap();

    // A jump forward must not end the JWT's 15 s, and a jump back must not extend them.
    clock.set("+3d");
    assert!(accepts_at(&lan, 0, ORIGIN, token));

    clock.set("-3d");
    wait::until("the JWT expires", || !accepts_at(&lan, 0, ORIGIN, token));
}

#[test]
fn a_correction_shifts_only_the_history_of_the_current_boot() {
    let Some((mut lan, [clock])) = boards_with_clocks(["+0"]) else { return };
    let config = lan.dir(0).join("solder.toml");
    let lamp = "gpio = 'simulated'\ndevices.lamp = { line = 'GPIO17', direction = 'output' }\n";
    fs::write(&config, lamp).unwrap();

    // While the clock is unconfirmed, each batch of history entries is saved with the boot ID and
    // the boot time (the clock minus the uptime). If the boot time later differs within the same
    // boot, the clock has been set, and the server shifts the entries by the difference. If the
    // second correction also shifted the first boot's entries, they would be wrong again.
    for offset in ["-3d", "+5d"] {
        clock.boot(offset);
        lan.start_with(0, &["--config-file", config.to_str().unwrap()]);
        lan.cli(0).retry("gpio set n1/lamp on");
        lan.stop(0);
        let before = history_times(&lan);
        assert!(!before.iter().copied().all(is_recent), "{before:?}");

        clock.set("+0");
        lan.restart(0);
        wait::until("the history is corrected", || history_times(&lan).into_iter().all(is_recent));
        lan.stop(0);
        let after = history_times(&lan);
        assert!(after.len() >= before.len() && after.iter().copied().all(is_recent), "{after:?}");
    }
}

/// Returns the UTC time since which the service `web` has been failing.
fn failing_since(lan: &LanFixture) -> Option<String> {
    let value = lan.cli(0).ok("get services/web/n1 --print-value-only");
    let instance: Value = serde_json::from_str(&value).ok()?;
    instance["since"].as_str().map(str::to_owned)
}

/// Solder reports since when each member has been a voter or a learner, and since when a service
/// has failed its health check. Board 0 records both while its clock is three days behind.
#[test]
fn the_times_of_roles_and_failed_services_follow_a_correction() {
    let Some((mut lan, clocks)) = boards_with_clocks(["-3d", "+0"]) else { return };
    lan.start_with(0, &[]);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    // Nothing listens on this port of the board.
    lan.cli(0).ok("service add web --port 9");
    wait::until("the service fails", || failing_since(&lan).is_some());

    clocks[0].set("+0");

    let recently = format_utc(now_s() - TOLERANCE_S);
    // UTC times in this format sort chronologically as text.
    wait::until("the failure is recent", || failing_since(&lan).as_ref() > Some(&recently));
    wait::until("both roles are recent", || {
        let response = lan.call(1, "/v3/cluster/roles", &json!({}));
        let roles = response["roles"].as_array().into_iter().flatten();
        roles.filter(|role| is_recent(u64_or_zero(&role["since"]))).count() == 2
    });
}
