//! Board profiles, and the size limits of the store that depend on the board.
//!
//! A *profile* is a set of defaults for one kind of hardware, which `--board` selects. By default,
//! there is none. The settings are resolved in this process for a fake host, a Raspberry Pi 4 whose
//! working directory is `/srv`. It has 100 GiB of free space. The *report* is what `solder
//! check-config` prints.

use std::path::Path;
use std::time::Duration;

use solder_config::{DiskSpace, HostInfo, Profile, Settings};
use solder_node::board::AutoCompaction;
use test_support::golden;

use super::{ConfigFile, error_for, flags, host, resolve, settings_for};

const MIB: u64 = 1 << 20;

fn host_with_word_bits(word_bits: u32) -> HostInfo {
    HostInfo { word_bits, ..host("") }
}

#[test]
fn built_in_profiles_have_the_recorded_settings() {
    let mut summary = String::new();
    for name in Profile::names() {
        let description = Profile::built_in(name).unwrap().description;
        assert!(!description.is_empty(), "{name}");
        summary += &format!("{name}: {description}\n");

        for word_bits in [32, 64] {
            let settings =
                resolve(&format!("--board {name}"), &host_with_word_bits(word_bits)).unwrap();
            summary += &format!("  {word_bits} bits: {}\n", summarize(&settings));

            let hourly = AutoCompaction::Periodic(Duration::from_hours(1));
            assert_eq!(settings.store.auto_compaction, Some(hourly), "{name}");
            let quota_bytes = settings.store.quota_bytes.unwrap();
            assert!(quota_bytes <= settings.resources.db_map_bytes_max / 2, "{name}");
        }
    }

    let advice = "If the change is intended, run the test with UPDATE_GOLDENFILES=1.";
    golden::assert_file("tests/settings/boards.golden", &summary, advice);
}

/// Formats the settings that a profile affects.
fn summarize(settings: &Settings) -> String {
    format!(
        "heartbeat {:?}, election {:?}, quota {:?}, {:?}\n    {:?}",
        settings.peers.heartbeat_interval,
        settings.peers.election_timeout,
        settings.store.quota_bytes,
        settings.store.auto_compaction,
        settings.resources
    )
}

#[test]
fn the_report_for_each_profile_is_an_equivalent_config_file() {
    for name in Profile::names() {
        for word_bits in [32, 64] {
            let host = host_with_word_bits(word_bits);
            let line = format!("--board {name}");
            let report = solder_config::check(&flags(&line), &host).unwrap();

            let from_report = resolve(&ConfigFile::new(&report).flag(), &host).unwrap();

            // Values in a file count as explicit, so Solder will not adjust them at run time. That
            // changes the following four fields, and nothing else.
            let mut expected = resolve(&line, &host).unwrap();
            expected.is_default_name = false;
            expected.peers.has_explicit_timeouts = true;
            expected.store.is_retention_explicit = true;
            // An explicit `max-learners` also limits autopilot, which manages the cluster's
            // members.
            expected.cluster.autopilot.learners_max = expected.cluster.learners_max as u32;
            assert_eq!(from_report, expected, "{report}");
        }
    }
}

/// Neither has a profile, but `is_explicit` tells the server that the user has chosen that.
#[test]
fn choosing_no_profile_differs_from_the_default() {
    assert!(settings_for("--board none").board.is_explicit);
    assert!(!settings_for("").board.is_explicit);
}

#[test]
fn a_profile_can_be_a_file() {
    let profile =
        ConfigFile::new("description = 'a box'\nmax-connections = 7\nflush-interval = '1m'\n");

    let settings = settings_for(&format!("--board {} --flush-interval 2s", profile.path()));

    assert_eq!(settings.board.profile, Some(profile.path()));
    assert_eq!(settings.resources.connections_max, 7);
    assert_eq!(settings.resources.flush_interval, Duration::from_secs(2));
}

#[test]
fn rejects_invalid_profile_files() {
    // A profile may only tune Solder for the hardware, so it may not set `data-dir`.
    for text in ["data-dir = 'x'", "max-connections = 0"] {
        let profile = ConfigFile::new(text);
        golden::assert_message(text, &error_for(&format!("--board {}", profile.path())));
    }
}

/// The quota limits the size of the database. The map is the address space reserved for it. The
/// default map is 16 GiB, or 1 GiB on a 32-bit system. The default quota (also written as 0) is 2
/// GiB or half of the map, whichever is smaller. A larger explicit quota grows the map to twice its
/// size. `rpi-zero-w` sets a quota of 128 MiB and a map of 512 MiB. `rpi-4b` sets 2 GiB and 4 GiB,
/// which a 32-bit system caps at its defaults.
#[test]
fn the_quota_and_the_map_size_depend_on_each_other() {
    for (line, word_bits, quota, map) in [
        ("", 64, 2048 * MIB, 16_384 * MIB),
        ("", 32, 512 * MIB, 1024 * MIB),
        ("--quota-backend-bytes=0", 32, 512 * MIB, 1024 * MIB),
        ("--quota-backend-bytes=64MiB", 32, 64 * MIB, 1024 * MIB),
        ("--quota-backend-bytes=17179869184", 64, 16_384 * MIB, 32_768 * MIB),
        ("--db-map-bytes=1GiB", 64, 512 * MIB, 1024 * MIB),
        ("--board=rpi-zero-w", 32, 128 * MIB, 512 * MIB),
        ("--board=rpi-zero-w --quota-backend-bytes=400MiB", 32, 400 * MIB, 800 * MIB),
        ("--board=rpi-zero-w --quota-backend-bytes=0", 32, 256 * MIB, 512 * MIB),
        ("--board=rpi-zero-w --db-map-bytes=128MiB", 32, 64 * MIB, 128 * MIB),
        ("--board=rpi-4b", 64, 2048 * MIB, 4096 * MIB),
        ("--board=rpi-4b", 32, 512 * MIB, 1024 * MIB),
    ] {
        let settings = resolve(line, &host_with_word_bits(word_bits)).unwrap();
        assert_eq!(settings.store.quota_bytes, Some(quota), "{line}, {word_bits} bits");
        assert_eq!(settings.resources.db_map_bytes_max, map, "{line}, {word_bits} bits");
    }
}

#[test]
fn a_small_disk_lowers_only_the_quota_of_a_profile() {
    let small_disk = HostInfo {
        disk_space: |data_dir| {
            assert_eq!(data_dir, Path::new("/srv/default.solder"));
            Some(DiskSpace { free_bytes: 100 * MIB, database_bytes: 20 * MIB })
        },
        ..host("")
    };

    // Half of the space that the database can use: 100 MiB that are free, and its own 20 MiB.
    assert_eq!(resolve("--board=rpi-4b", &small_disk).unwrap().store.quota_bytes, Some(60 * MIB));
    assert_eq!(resolve("", &small_disk).unwrap().store.quota_bytes, Some(2048 * MIB));
}

#[test]
fn rejects_sizes_that_do_not_fit_a_32_bit_address_space() {
    for line in ["--quota-backend-bytes=2147483648", "--db-map-bytes=2GiB"] {
        golden::assert_message(line, &resolve(line, &host_with_word_bits(32)).unwrap_err());
    }
}
