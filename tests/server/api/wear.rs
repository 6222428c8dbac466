//! What a board writes to its card, where clients see it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use solder_server::api::{Options, WearOptions, WriteSample};
use test_support::prometheus;

use super::server::Server;

fn metric(server: &Server, name: &str) -> Option<f64> {
    let answer = server.send("GET", "/metrics", &[], b"");
    prometheus::check(answer.text());
    let line = answer
        .text()
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ').map(str::to_owned));
    line.map(|value| value.parse().expect("a number"))
}

fn status(server: &Server) -> Value {
    server.post("/v3/maintenance/status", "{}").1
}

/// Three days pass after the first look, with 60 GB a day.
fn three_days() -> Option<WriteSample> {
    static HAS_BEGUN: AtomicBool = AtomicBool::new(false);
    let now = Instant::now();
    Some(if HAS_BEGUN.swap(true, Ordering::Relaxed) {
        WriteSample { at: now + Duration::from_secs(3 * 86_400), bytes: 180_000_000_005 }
    } else {
        WriteSample { at: now, bytes: 5 }
    })
}

#[test]
fn a_card_that_wears_out_early() {
    let wear = WearOptions { card_endurance_bytes: Some(30_000_000_000_000), sample: three_days };
    let server = Server::with(Options { wear, ..Options::default() });
    let status = status(&server);
    let a_day: f64 =
        status["wear"]["bytesPerDay"].as_str().expect("a number").parse().expect("a number");
    // The moments since the start count, too.
    assert!((59.9e9..=60e9).contains(&a_day), "{a_day}");
    let sentence = "written to the card: 60 GB a day (mean of 3 days); a new card lasts about 16 months at this rate";
    assert_eq!(status["wear"]["text"], sentence);
    let (_, reported) = server.post("/v3/maintenance/conditions", "{}");
    let mut conditions = reported["conditions"].as_array().into_iter().flatten();
    let warning = conditions.find(|condition| condition["code"] == "card-wear");
    let details = warning.and_then(|warning| warning["details"].as_str());
    let details = details.unwrap_or_else(|| panic!("no card-wear condition: {reported}"));
    assert!(details.contains("16 months"), "{details}");
    assert!(status["notes"].to_string().contains(details), "{status}");

    assert_eq!(metric(&server, "solder_disk_written_bytes_total"), Some(180_000_000_005.0));
    let metered = metric(&server, "solder_disk_written_bytes_per_day").expect("a rate");
    assert!((59.9e9..=60e9).contains(&metered), "{metered}");
    assert_eq!(metric(&server, "solder_card_endurance_bytes"), Some(30e12));
    assert_eq!(metric(&server, "solder_card_lifetime_seconds"), Some(500.0 * 86_400.0));

    let page = server.send("GET", "/page/board", &[], b"");
    let page: Value = serde_json::from_str(page.text()).expect("JSON");
    assert_eq!(page["written"], "60 GB a day (mean of 3 days)");
    assert_eq!(page["card"], "a new card lasts about 16 months at this rate");
    assert!(page["notes"].to_string().contains("--data-dir"), "{page}");
}

/// A few seconds make no rate.
#[test]
fn a_server_that_has_just_started() {
    let sample = || Some(WriteSample { at: Instant::now(), bytes: 5_000_000 });
    let server = Server::with(Options {
        wear: WearOptions { card_endurance_bytes: Some(1 << 30), sample },
        ..Options::default()
    });
    assert_eq!(metric(&server, "solder_disk_written_bytes_total"), Some(5e6));
    for name in ["solder_disk_written_bytes_per_day", "solder_card_lifetime_seconds"] {
        assert_eq!(metric(&server, name), None, "{name}");
    }
    let status = status(&server);
    assert_eq!((&status["wear"], &status["notes"]), (&json!(null), &json!(null)), "{status}");
    let page = server.send("GET", "/page/board", &[], b"");
    assert!(page.text().contains("5.0 MB since"), "{}", page.text());
}
