//! Machines that are not members, such as a laptop or a phone, use the cluster over HTTPS with an
//! access token. This file has the cluster and the steps that the tests of such access share.
//!
//! `solder access new NAME` creates a token and prints its URL. `solder login` saves that URL for
//! later commands on its machine. Each board is a real server on a simulated LAN.

mod laptop;
mod removed_boards;
mod web_ui;

use serde_json::{Value, json};
use test_support::cli::Output;
use test_support::wait;

use super::fixture::{CLIENT_PORT, LanFixture, Voters};

/// The fourth machine runs no server.
const LAPTOP: usize = 3;

/// Returns three voters that serve HTTPS, and the URL of the access token `laptop`.
fn start_cluster() -> (LanFixture, String) {
    let mut lan = LanFixture::with_boards(4);
    let invite_url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &invite_url);
    lan.join(2, &invite_url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));

    // The first token turns on HTTPS. Each board then publishes its HTTPS key and URL.
    let access_url = lan.cli(0).ok("access new laptop").trim().to_owned();
    for board in 0..3 {
        wait::until("the board knows the HTTPS keys and URLs of all boards", || {
            let list = lan.call(board, "/v3/cluster/member/list", &json!({}));
            list["members"].as_array().unwrap().iter().all(serves_https)
        });
    }
    (lan, access_url)
}

fn serves_https(member: &Value) -> bool {
    member["httpsKey"].as_str().is_some_and(|key| !key.is_empty())
        && member["clientURLs"][0].as_str().is_some_and(|url| url.starts_with("https://"))
}

fn https_origin(lan: &LanFixture, board: usize) -> String {
    format!("https://{}", lan.net().address(board, CLIENT_PORT))
}

fn try_login(lan: &LanFixture, access_url: &str) -> Output {
    lan.cli(LAPTOP).stdin(access_url).run("login")
}

#[track_caller]
fn login(lan: &LanFixture, access_url: &str) -> String {
    lan.cli(LAPTOP).stdin(access_url).ok("login")
}

/// Runs a command that must succeed, and returns the notes on its standard error.
#[track_caller]
fn run_for_stderr(lan: &LanFixture, board: usize, command: &str) -> String {
    let output = lan.cli(board).run(command);
    assert!(output.is_success(), "{output:?}");
    output.stderr
}

/// Checks the error of a command that was using a token when it was revoked.
#[track_caller]
fn assert_revoked(output: &Output) {
    const REVOKED: &str = "was revoked";
    assert!(!output.is_success() && output.stderr.contains(REVOKED), "{output:?}");
}
