//! Tests many boards that join with the URL of the first one, and measures how long a board takes
//! to join.

use std::time::Instant;

use test_support::skip::print_uncaptured;
use test_support::wait::TIMEOUT;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster, voters_of};
use super::site::Site;
use super::together::VOTERS_MAX;

#[test]
fn twenty_boards_join_ten_at_a_time() {
    let Some(mut site) = Site::build(23) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    (1..3).for_each(|place| site.join(place, &url));
    for number in 0..500 {
        let (key, value) = (format!("book/{number}"), number.to_string());
        site.client(0, TIMEOUT, |client| client.put(key.as_bytes(), value.as_bytes()))
            .expect("it serves");
        book.insert(key, value);
    }
    for more in [3..13, 13..23] {
        let there = more.end;
        more.for_each(|place| site.serve(place, &["--discovery", &url]));
        let who: Vec<usize> = (0..there).collect();
        is_one_cluster(&site, &who, voters_of(there, VOTERS_MAX), &book);
    }
}

/// Measures the time from the start of a new board's process until it serves, with little and with
/// more data. Run by hand, with a release build: `cargo test --release --test integration
/// time_until -- --ignored --nocapture`
#[test]
#[ignore = "a long measurement"]
fn time_until_a_new_board_serves() {
    let Some(mut site) = Site::build(12) else { return };
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    for (boards, keys) in [(1..6, 0), (6..11, 10_000)] {
        for number in 0..keys {
            let key = format!("k/{number}");
            let put = site.client(0, TIMEOUT, |client| client.put(key.as_bytes(), &[b'.'; 100]));
            put.expect("it serves");
        }
        for place in boards {
            let began = Instant::now();
            site.join(place, &url);
            let took = began.elapsed();
            print_uncaptured(&format!("a blank board serves after {took:?}, with {keys} keys"));
            assert!(took.as_secs() < 3, "{took:?}\n{}", site.log_tails());
        }
    }
}
