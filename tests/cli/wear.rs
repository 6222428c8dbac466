//! What a board writes to its card: how it is counted, and in `endpoint status`, beside the output
//! that programs read.

use std::os::unix::fs::symlink;

use test_support::http::{Connection, Request};
use test_support::server::Server;
use test_support::{program, skip};

use super::board::Board;
use super::moves::solder;
use super::scripted::{Reply, Scripted};

fn written(server: &Server) -> Option<u64> {
    let page = Connection::open(server.address())
        .and_then(|mut http| http.call(&Request::get("/metrics")));
    let page = page.expect("an answer").text().to_owned();
    let total = page.lines().find_map(|line| line.strip_prefix("solder_disk_written_bytes_total "));
    total.map(|bytes| bytes.parse().expect("a number"))
}

/// Each put alone takes a block of the log. Whole folios, which some kernels count, would be many
/// more.
#[test]
fn blocks_are_counted() {
    const PUTS: u64 = 200;
    let server = Server::new().started();
    let Some(before) = written(&server) else {
        let board = Board(server);
        assert!(board.condition("storage-unsafe").is_some(), "{}", board.0.log_tail());
        skip::unsupported("the temporary directory is in memory, so writes are not counted");
        return;
    };
    let mut client = server.client();
    for _ in 0..PUTS {
        client.put(b"k", b"v").expect("it is written");
    }
    let blocks = (written(&server).expect("it was known") - before) / 4096;
    assert!((PUTS..2 * PUTS).contains(&blocks), "{blocks}");
}

const STATUS: &str = r#"{"header":{"member_id":"10"},"version":"3.5.30","leader":"10","wear":{"bytesPerDay":"7","text":"written to the card: 7 bytes a day"}}"#;

#[test]
fn only_people_are_told_of_it() {
    let scratch = tempfile::tempdir().expect("a directory");
    let etcdctl = scratch.path().join("etcdctl");
    symlink(env!("CARGO_BIN_EXE_solder"), &etcdctl).expect("a link");
    for (format, as_etcdctl, is_told) in [
        ("simple", false, true),
        ("table", false, true),
        ("json", false, false),
        ("fields", false, false),
        ("simple", true, false),
    ] {
        let server = Scripted::new(vec![Reply::Whole(200, STATUS.into())]);
        let arguments = ["endpoint", "status", "-w", format];
        let output = if as_etcdctl {
            let endpoints = format!("--endpoints={}", server.address);
            program::command(&etcdctl).arg(endpoints).args(arguments).output()
        } else {
            solder(&[server.address.to_string()], &arguments).output()
        };
        let output = output.expect("the command runs");
        let [printed, told] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("text"));
        let expected = if is_told {
            format!("{}: written to the card: 7 bytes a day\n", server.address)
        } else {
            String::new()
        };
        assert_eq!(told, expected, "{format} {as_etcdctl}");
        assert!(printed.contains("3.5.30") && !printed.contains("7 bytes"), "{printed}");
    }
}
