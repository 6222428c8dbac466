//! What accesses can do and not do, with a running server.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::fs::{CWD, Mode, mkfifoat};
use rustls::{ServerConnection, StreamOwned};
use solder_base::tls::{Clock, ServerTlsSettings};
use solder_node::peer::{HttpsIdentity, TlsIdentity};
use test_support::server::Server;
use test_support::wait::until;

use super::board::Board;

/// It can be reached by https, and has simulated lines.
pub(crate) fn kitchen() -> Board {
    let board = Board(
        Server::new()
            .args(["--listen-peer-urls=http://127.0.0.1:0", "--name=kitchen", "--gpio=simulated"])
            .started(),
    );

    if cfg!(feature = "gpio") {
        until("the lines are published", || !board.ok(&["get", "devices/kitchen"]).is_empty());
    }
    board
}

/// Creates an access token, and returns its URL once HTTPS works. The command itself waits only
/// briefly for the certificate.
pub(crate) fn new_access(board: &Board, flags: &[&str]) -> String {
    let url = create_token(board, flags);
    until("HTTPS works", || {
        let (status, _, stderr) = board.run(&["--endpoints", &url, "get", "key"]);
        status == 0 || stderr.contains("permission denied")
    });
    url
}

/// The URL of a new access. The server listens on loopback as well, whatever addresses this machine
/// has.
fn create_token(board: &Board, flags: &[&str]) -> String {
    let output = board.ok(&[&["access", "new", "guest"], flags].concat());
    let url = output.lines().find(|line| line.contains("/access/")).expect("a URL");
    let (_, rest) = url.split_once("/access/").expect("an access");
    format!("https://{}/access/{rest}", board.0.address())
}

fn left_s(board: &Board) -> i64 {
    let list: serde_json::Value =
        serde_json::from_str(&board.ok(&["access", "list", "-w", "json"])).expect("JSON");
    list["accesses"][0]["TTL"].as_i64().expect("a number")
}

/// A board publishes its HTTPS URL before it has a certificate. A FIFO in place of the certificate
/// imitates a stalled SD card.
#[test]
fn the_first_token_waits_for_the_certificate() {
    const HTTPS_READY_TIMEOUT: Duration = Duration::from_secs(2);
    let board = kitchen();
    // The first invitation creates the CA and its directory.
    board.ok(&["invite"]);
    let certificate = board.0.data_dir().join("tls/client.crt");
    mkfifoat(CWD, &certificate, Mode::RUSR | Mode::WUSR).expect("a FIFO");
    let started = Instant::now();
    let url = create_token(&board, &[]);
    assert!(started.elapsed() >= HTTPS_READY_TIMEOUT, "the URL was printed before it could work");
    fs::write(&certificate, "").expect("the server is reading the FIFO");
    until("the URL works", || board.run(&["--endpoints", &url, "get", "key"]).0 == 0);
}

/// Its lease begins anew with each leader.
#[test]
fn the_time_of_an_access_goes_on_over_restarts() {
    let mut board = kitchen();
    new_access(&board, &["--ttl", "600s"]);
    until("the time left decreases", || left_s(&board) <= 597);
    board.0.kill();
    board.0.start();
    // The clock counts whole seconds.
    assert!(left_s(&board) <= 598);
}

#[test]
fn a_guest_commands_the_devices_of_its_room() {
    let board = kitchen();
    let url = new_access(&board, &["--prefix", "devices/kitchen/"]);
    let as_guest = |arguments: &[&str]| board.run(&[&["--endpoints", &url], arguments].concat());
    let (status, list, errors) = as_guest(&["gpio", "list"]);
    assert!(status == 0 && list.contains("kitchen/GPIO17"), "{list}{errors}");
    for command in [
        &["gpio", "set", "kitchen/GPIO17", "on"][..],
        &["gpio", "set", "kitchen/GPIO4", "input"],
        &["gpio", "press", "kitchen/GPIO4"],
        &["gpio", "wire", "kitchen/GPIO4", "kitchen/GPIO17"],
    ] {
        let (status, _, errors) = as_guest(command);
        assert_eq!(status, 0, "{command:?}: {errors}");
    }
    let (status, _, errors) = as_guest(&["put", "devices/kitchen/GPIO4/info", "{}"]);
    assert!(
        status == 1 && errors.contains("`set`, `press`, `label`, `schedule` and `wire/..`"),
        "{errors}"
    );
    let (status, _, errors) = as_guest(&["snapshot", "save", "/nowhere/file"]);
    assert!(status != 0 && !errors.contains("saved"), "{errors}");
    let (status, output, errors) = board.run(&["access", "revoke", "guest"]);
    assert_eq!((status, output.as_str()), (0, "access token guest revoked\n"), "{errors}");
    assert!(errors.contains("  kitchen/GPIO4 kitchen/GPIO17\n"), "{errors}");
}

#[test]
fn a_token_for_one_device_can_schedule_only_that_device() {
    let board = kitchen();
    for line in ["kitchen/GPIO17", "kitchen/GPIO18"] {
        board.ok(&["gpio", "set", line, "off"]);
    }
    let url = new_access(&board, &["--prefix", "devices/kitchen/GPIO17"]);
    let schedule = |line| {
        board.run(&[
            "--endpoints",
            &url,
            "gpio",
            "schedule",
            line,
            "--from",
            "18:00",
            "--to",
            "19:00",
        ])
    };
    let (status, _, errors) = schedule("kitchen/GPIO17");
    assert_eq!(status, 0, "{errors}");
    assert_eq!(schedule("kitchen/GPIO18").0, 1);
    let keys = board.ok(&["get", "devices/", "--prefix", "--keys-only"]);
    assert!(keys.contains("GPIO17/schedule") && !keys.contains("GPIO18/schedule"), "{keys}");
}

/// Errors of flags show what was given.
#[test]
fn no_error_shows_the_secret_of_an_access() {
    let board = kitchen();
    let url = new_access(&board, &[]);
    let secret = url.split_once('#').expect("a secret").1[..32].to_owned();
    let cut = url.strip_suffix(|_: char| true).expect("text");
    for wrong in [
        cut.to_owned(),
        url.replace("/access/", "/"),
        url.replace("https", "gopher"),
        format!("{url},b:1"),
    ] {
        let (status, _, errors) = board.run(&["--endpoints", &wrong, "get", "a"]);
        assert!(status != 0 && !errors.contains(&secret[..8]), "{errors}");
    }
}

/// What is left of the quota then is for the others.
#[test]
fn one_guest_does_not_fill_the_store() {
    let flags = ["--listen-peer-urls=http://127.0.0.1:0", "--name=kitchen", "--gpio=simulated"];
    let board = Board(
        Server::new().args([&flags[..], &["--quota-backend-bytes=33554432"]].concat()).started(),
    );
    // All keys that begin with it, and the devices.
    let url = new_access(&board, &["--prefix", "d"]);
    let value = vec![b'x'; 1 << 20];
    let put = |key: &str| board.feed(&["--endpoints", &url, "put", key], &value).2;
    let refused = (0..64).find_map(|_| Some(put("diary")).filter(|errors| !errors.is_empty()));
    assert!(
        refused.as_ref().is_some_and(|errors| errors.contains("90% of its quota")),
        "{refused:?}"
    );
    assert!(put("devices/kitchen/GPIO17/set").contains("at most 256 bytes"));
    for command in [
        &["gpio", "set", "kitchen/GPIO17", "on"][..],
        &["put", "devices/kitchen/GPIO17/set", "off"],
    ] {
        let (status, _, errors) = board.run(&[&["--endpoints", &url], command].concat());
        assert_eq!(status, 0, "{command:?}: {errors}");
    }
    assert_eq!(
        (board.ok(&["alarm", "list"]), board.ok(&["put", "b", "1"])),
        (String::new(), "OK\n".to_owned())
    );
}

/// A listener with a key of its own and a certificate of the cluster's CA, as a board has it that
/// was removed, or whose card was stolen. Returns its address; it counts the requests that it gets.
fn removed_board(data_dir: &Path) -> (SocketAddr, Arc<AtomicUsize>) {
    let folder = tempfile::tempdir().expect("a directory");
    for file in ["ca.crt", "ca.key", "member.key", "member.crt"] {
        fs::copy(data_dir.join("tls").join(file), folder.path().join(file)).expect("room");
    }
    let board = TlsIdentity::open(folder.path()).expect("readable").expect("it has a key");
    let mut listener = HttpsIdentity::open(folder.path()).expect("it has a CA");
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs();
    let request = listener.request(vec!["localhost".into(), "127.0.0.1".into()], now_s);
    listener
        .install_certificate(&board.issue_https_certificate(&request).expect("it has the CA key"))
        .expect("it fits");
    let (chain, key) = listener.chain_and_key().expect("it was just made");
    let listening = ServerTlsSettings {
        chain,
        key,
        client_authorities: Vec::new(),
        policy: Default::default(),
    };
    let config = listening.config(Clock(SystemTime::now)).expect("they fit");
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, asked) = (socket.local_addr().expect("bound"), Arc::new(AtomicUsize::new(0)));
    let count = asked.clone();
    std::thread::spawn(move || {
        for stream in socket.incoming().map_while(Result::ok) {
            let connection = ServerConnection::new(config.clone()).expect("a good config");
            let mut stream = StreamOwned::new(connection, stream);
            if stream.read(&mut [0; 64]).is_ok_and(|bytes| bytes > 0) {
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    (address, asked)
}

#[test]
fn a_login_shows_its_secret_to_no_removed_board() {
    let board = kitchen();
    let url = new_access(&board, &[]);
    let home = tempfile::tempdir().expect("a directory");
    let laptop = |input: &str, arguments: &[&str]| {
        let mut command = board.command(arguments);
        let mut child = command
            .env_remove("SOLDER_ENDPOINTS")
            .env("HOME", home.path())
            .stdin(Stdio::piped())
            .spawn()
            .expect("it starts");
        child.stdin.take().expect("an input").write_all(input.as_bytes()).expect("it reads");
        let ended = child.wait_with_output().expect("it ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (ended.status.success(), text(&ended.stdout) + &text(&ended.stderr))
    };
    let (is_done, said) = laptop(&url, &["login"]);
    assert!(is_done, "{said}");
    let begun = Instant::now();
    let knows = || {
        fs::read_to_string(home.path().join(".config/solder/login.toml"))
            .expect("a login")
            .contains("keys")
    };
    while !knows() {
        assert!(begun.elapsed() < Duration::from_secs(60), "it learns no key");
        assert!(laptop("", &["get", "a"]).0);
    }
    let (removed, asked) = removed_board(&board.0.data_dir());
    let removed = format!("https://{removed}");
    let (is_done, said) = laptop("", &["--endpoints", &removed, "get", "a"]);
    assert!(!is_done && said.contains("no board that this login knows"), "{said}");
    assert_eq!(asked.load(Ordering::Relaxed), 0);
    assert!(laptop("", &["put", "a", "1"]).0);
}

#[test]
fn the_certificate_warning_clears_after_a_transient_error() {
    let board = kitchen();
    new_access(&board, &[]);
    let has_warning = || board.condition("https-no-certificate").is_some();

    let ca = board.0.data_dir().join("tls/ca.crt");
    let moved = ca.with_extension("moved");
    fs::rename(&ca, &moved).expect("move the CA certificate");
    until("the warning appears", has_warning);

    fs::rename(&moved, &ca).expect("restore the CA certificate");
    until("the warning clears", || !has_warning());
}

#[test]
fn the_json_of_a_login_has_a_bearer_token() {
    let board = kitchen();
    let url = new_access(&board, &[]);
    let home = tempfile::tempdir().expect("a directory");

    let mut login = board.command(&["login", &url, "-w", "json"]);
    let output = login.env("HOME", home.path()).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");

    let (_, fragment) = url.split_once('#').expect("a fragment");
    let (secret, _pin) = fragment.split_once('.').expect("a secret");
    let token = report["token"].as_str().expect("a token");
    assert_eq!(token, format!("guest.{secret}"));
}
