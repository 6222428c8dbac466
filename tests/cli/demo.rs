//! What `solder demo` prints. `tests/cluster/startup/demo.rs` tests its cluster.

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use test_support::server::free_address;

use super::moves::solder;
use super::pty::OnTerminal;

fn demo(dir: &Path, flags: &[&str]) -> OnTerminal {
    let mut command = solder(&[], &["demo", "--dir", dir.to_str().expect("UTF-8")]);
    command.args(flags).env("NO_COLOR", "1");
    OnTerminal::start(command)
}

fn instructions(demo: &OnTerminal) -> String {
    demo.wait_for(|shown| {
        shown.to_lowercase().split_once("failover").is_some_and(|(_, rest)| rest.contains('\n'))
    })
}

#[test]
fn a_small_demo_is_quiet_and_promises_no_failover() {
    for size in ["1", "2"] {
        let dir = tempfile::tempdir().expect("a directory");
        let shown = instructions(&demo(dir.path(), &["--size", size]));
        assert!(
            shown.contains("Failover needs at least 3 members") && !shown.contains("kill"),
            "{shown}"
        );
        assert!(!shown.contains("-- | ") && !shown.contains("n1 | "), "{shown}");
    }
}

#[test]
fn verbose_prints_the_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let shown = instructions(&demo(dir.path(), &["--size", "1", "--verbose"]));
    assert!(
        shown.lines().any(|line| line.starts_with("n1 | ") && line.contains(" info ")),
        "{shown}"
    );
    assert!(shown.lines().any(|line| line.starts_with("-- | ")), "{shown}");
}

#[test]
fn the_demo_reports_why_a_member_failed() {
    let dir = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    fs::write(dir.path().join("ports"), format!("{port} {}\n", free_address().port()))
        .expect("a file");
    let shown = demo(dir.path(), &["--size", "1"]).finish();
    let (before, _) = shown.split_once("n1 exited").unwrap_or_else(|| panic!("{shown}"));
    assert!(
        before.lines().any(|line| line.starts_with("n1 | ") && line.contains(&port.to_string())),
        "{shown}"
    );
}

#[cfg(feature = "gpio")]
#[test]
fn an_address_that_several_boards_share_is_resolved_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let demo = demo(dir.path(), &[]);
    let shown = instructions(&demo);
    assert!(shown.contains("The others keep running"), "{shown}");
    let endpoints =
        shown.lines().find_map(|line| line.split_once("SOLDER_ENDPOINTS=")).expect("endpoints").1;
    let run = |verb| {
        let output =
            solder(&[endpoints.to_owned()], &["service", verb, "music"]).output().expect("it runs");
        String::from_utf8(output.stdout).expect("UTF-8")
    };
    test_support::wait::until("all boards serve music", || {
        run("list").matches("healthy").count() == 3
    });
    assert_eq!(run("resolve").lines().count(), 1);
}

#[cfg(feature = "gpio")]
#[test]
fn a_definite_answer_gets_no_endpoint_advice() {
    use super::scripted::{Reply, Scripted};

    let text = "n3 did not respond within 5 s, so the command was withdrawn";
    let body = serde_json::json!({ "error": text, "code": 4, "message": text }).to_string();
    let server = Scripted::new(vec![Reply::Whole(504, body); 8]);
    let endpoints = [server.address.to_string(), free_address().to_string()];
    let output = solder(&endpoints, &["gpio", "set", "n3/lamp", "on"]).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&output.stderr), format!("Error: {text}\n"));
}
