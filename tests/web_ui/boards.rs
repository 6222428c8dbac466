//! Tests the list of boards in the web UI's Boards section.
//!
//! A board is a member of the cluster. A *learner* is a member that does not vote, so killing one
//! does not affect the quorum.

use serde_json::json;
use test_support::{Cluster, Server, wait};

use super::browser::{Browser, Key, PHONE, element, elements};
use super::fixtures::post;

#[test]
#[ignore = "needs chromium"]
fn board_shows_its_address_and_version() {
    let mut browser = Browser::start();
    let server = Server::new().args("--name=kitchen").started();
    let members = post(&server, "/v3/cluster/member/list", &json!({}));
    let peer_url = members["members"][0]["peerURLs"][0].as_str().unwrap();
    let (_scheme, address) = peer_url.split_once("://").unwrap();
    let (host, _port) = address.rsplit_once(':').unwrap();

    browser.open(&server, "boards");
    browser.wait_for_text(".board", &format!("{host} · version {}", env!("CARGO_PKG_VERSION")));

    // The board's dialog has the whole URL.
    browser.click(".board .caption");
    browser.wait_for_text("dialog", peer_url);
}

/// Starts the voter `n1`, and the learners `n2` to `n20`.
fn start_twenty_boards() -> Cluster {
    let mut cluster = Cluster::named(&["n1"]).bootstrap();
    cluster.call(0, "/v3/cluster/settings/set", &json!({"maxLearners": 20}));

    for number in 2..=20 {
        let name = format!("n{number}");
        let learner = cluster.add_board(&name);
        let is_learner = true;
        // Add the board to the member list through `n1`, and then start it for the first time.
        cluster.add_member(0, learner, is_learner);
        cluster.spawn_with_members(learner, &cluster.all(), &["--initial-cluster-state=existing"]);
        wait::until("the learner has published its name", || {
            cluster.member_ids(0).contains_key(&name)
        });
    }
    cluster
}

/// Waits until the advice for an offline board is visible inside this element.
fn wait_for_offline_advice(browser: &mut Browser, container: &str) {
    let advice = element(&format!("{container} .condition[data-code=board-offline] p"));
    // `offsetParent` is null while an element is hidden.
    browser.wait_until(&format!("{advice}.offsetParent"));
}

#[test]
#[ignore = "needs chromium"]
fn twenty_boards_fit_on_a_laptop_with_offline_boards_first() {
    let mut browser = Browser::start();
    let mut cluster = start_twenty_boards();
    cluster.kill("n12");
    cluster.kill("n3");

    // This is the page area of a browser on a screen of 1366 by 768 pixels.
    browser.set_size(1366, 640);
    browser.open(cluster.server(0), "boards");

    let names = format!("{}.map(name => name.innerText).join(' ')", elements(".board .name"));
    // Offline boards come first. Within each group, numbers in names sort by their value.
    let expected = "n3 n12 n1 n2 n4 n5 n6 n7 n8 n9 n10 n11 n13 n14 n15 n16 n17 n18 n19 n20";
    browser.wait_until(&format!("{names} === '{expected}'"));
    let all_fit = "[...document.querySelectorAll('.board')].every(board => {
        const { right, bottom } = board.getBoundingClientRect();
        return right <= innerWidth && bottom <= innerHeight;
    })";
    // The cards are drawn again as their boards report, so the first layout need not be the last.
    browser.wait_until(all_fit);

    // The compact cards omit the advice, but the keyboard reaches it in the board's dialog.
    browser.focus(".board .caption");
    browser.press(Key::ENTER);
    wait_for_offline_advice(&mut browser, "dialog");
    browser.press(Key::ESCAPE);

    // A phone shows the advice in the list.
    browser.set_width(PHONE);
    wait_for_offline_advice(&mut browser, ".board");
    assert_eq!(browser.eval("document.documentElement.scrollWidth <= innerWidth"), true);
    browser.assert_no_errors();
}
