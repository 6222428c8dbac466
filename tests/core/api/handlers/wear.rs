//! The estimate of SD card wear in the status, the conditions, the metrics and the web UI.
//!
//! The server samples how many bytes have been written to the disk. These tests replace the
//! sampling function.
//!
//! The server divides the card's endurance (the total bytes that it can write) by the daily rate.
//! If a new card would last less than two years, the server raises a condition, which is a warning
//! that `solder status` shows. A rate needs samples over an hour, and a forecast needs a day.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use solder_api::{Options, WearOptions, WriteSample};
use solder_base::system::BlockDevice;
use test_support::{assert_contains, golden};

use super::client::{int64, items};
use super::fixture::ApiFixture;

const SECONDS_PER_DAY: u64 = 86_400;

/// Pretends that 60 GB a day were written in the three days after the first sample.
fn sample_three_busy_days(_: Option<&BlockDevice>) -> Option<WriteSample> {
    static IS_FIRST_SAMPLE: AtomicBool = AtomicBool::new(true);
    if IS_FIRST_SAMPLE.swap(false, Ordering::Relaxed) {
        return Some(WriteSample { at: Instant::now(), card_bytes: Some(5), own_bytes: 0 });
    }

    let three_days = Duration::from_secs(3 * SECONDS_PER_DAY);
    Some(WriteSample {
        at: Instant::now() + three_days,
        card_bytes: Some(180_000_000_005),
        own_bytes: 7,
    })
}

/// The rate is slightly below 60 GB, because the test's own running time counts too.
#[track_caller]
fn assert_about_60_gb(bytes_per_day: f64) {
    assert!((59.9e9..=60e9).contains(&bytes_per_day), "{bytes_per_day}");
}

#[test]
fn warns_when_the_card_will_wear_out_early() {
    // At 60 GB a day, 30 TB last for 500 days.
    let wear = WearOptions {
        card_endurance_bytes: Some(30_000_000_000_000),
        sample: sample_three_busy_days,
    };
    let server = ApiFixture::with_options(Options { wear, ..Options::default() });

    let status = server.call("/v3/maintenance/status", "{}");
    assert_about_60_gb(int64(&status["wear"]["bytesPerDay"]) as f64);
    golden::assert_message("status", status["wear"]["text"].as_str().unwrap());

    let report = server.call("/v3/maintenance/conditions", "{}");
    let warning = items(&report["conditions"]).iter().find(|item| item["code"] == "card-wear");
    let details = warning.expect("a card-wear condition")["details"].as_str().unwrap();
    assert_contains(details, "16 months");

    assert_eq!(server.metric("solder_disk_written_bytes_total"), Some(7.0));
    assert_eq!(server.metric("solder_card_written_bytes_total"), Some(180e9));
    assert_about_60_gb(server.metric("solder_disk_written_bytes_per_day").unwrap());
    assert_eq!(server.metric("solder_card_endurance_bytes"), Some(30e12));
    assert_eq!(server.metric("solder_card_lifetime_seconds"), Some((500 * SECONDS_PER_DAY) as f64));

    let web_ui = server.get_json("/page/board");
    golden::assert_message("web UI rate", web_ui["written"].as_str().unwrap());
    golden::assert_message("web UI lifetime", web_ui["card"].as_str().unwrap());
    assert_contains(&web_ui["conditions"].to_string(), "--data-dir");
}

#[test]
fn reports_only_the_total_shortly_after_the_start() {
    let sample = |_: Option<&BlockDevice>| {
        static IS_FIRST_SAMPLE: AtomicBool = AtomicBool::new(true);
        let bytes = if IS_FIRST_SAMPLE.swap(false, Ordering::Relaxed) { 0 } else { 5_000_000 };
        Some(WriteSample { at: Instant::now(), card_bytes: Some(bytes), own_bytes: bytes })
    };
    let wear = WearOptions { card_endurance_bytes: Some(1 << 30), sample };
    let server = ApiFixture::with_options(Options { wear, ..Options::default() });

    assert_eq!(server.metric("solder_disk_written_bytes_total"), Some(5e6));
    assert_eq!(server.metric("solder_disk_written_bytes_per_day"), None);
    assert_eq!(server.metric("solder_card_lifetime_seconds"), None);

    let status = server.call("/v3/maintenance/status", "{}");
    assert_eq!(status["wear"], Value::Null);
    assert_eq!(server.call("/v3/maintenance/conditions", "{}")["conditions"], Value::Null);

    let web_ui = server.get_json("/page/board");
    golden::assert_message("web UI total", web_ui["written"].as_str().unwrap());
}
