//! A board that catches up over a slow link receives what it has missed about once.

use test_support::wait;

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::joining::fixture::LanFixture;

const VALUE_BYTES: usize = 30_000;

/// Restarts board 1 after it has missed this many values. One chunk of a transfer then takes longer
/// than an election timeout.
fn start_catching_up(values: usize) -> LanFixture {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.stop(1);

    let mut client = lan.long_timeout_client(0);
    for number in 0..values {
        client.put(format!("large/{number}").as_bytes(), &[0; VALUE_BYTES]).unwrap();
    }

    lan.net().limit_bandwidth(0, "500kbit");
    lan.spawn(1);
    lan
}

fn sent_bytes(lan: &LanFixture) -> usize {
    let series = format!("etcd_network_peer_sent_bytes_total{{To=\"{:x}\"}}", lan.id(1));
    let metrics = lan.net().run_inside(0, || Metrics::scrape(lan, 0));
    metrics.value(&series).unwrap_or_default() as usize
}

#[track_caller]
fn assert_sent_about_once(lan: &LanFixture, values: usize) {
    let revision = lan.wait_for_status(0).revision;
    wait::until("the board has caught up", || {
        lan.status(1).is_some_and(|status| status.revision >= revision)
    });

    let sent = sent_bytes(lan);
    assert!((values * VALUE_BYTES..values * VALUE_BYTES * 5 / 4).contains(&sent), "{sent} bytes");
}

#[test]
#[ignore = "needs root"]
fn a_copy_of_the_store_is_sent_once() {
    // That is more than the leader's log holds.
    let values = 45;
    assert_sent_about_once(&start_catching_up(values), values);
}

#[test]
#[ignore = "needs root"]
fn entries_of_the_log_are_sent_once() {
    let values = 20;
    assert_sent_about_once(&start_catching_up(values), values);
}
