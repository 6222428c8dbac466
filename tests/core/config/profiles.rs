//! Board profiles, and the size limits of the store that depend on the board.
//!
//! A *profile* is a set of defaults for one kind of hardware, which `--board` selects. By default,
//! there is none. The fake host has 100 GiB of free space. The *report* is what `solder
//! check-config` prints.

use std::path::Path;
use std::time::Duration;

use solder_config::{DiskSpace, HostInfo, Profile, Settings};
use solder_engine::options::AutoCompaction;
use test_support::golden;

use super::{
    ConfigFile, error_for_flags, fake_host, parse_flags, resolve, sections, settings_for_flags,
};

const MIB: u64 = 1 << 20;

fn host_with_word_bits(word_bits: u32) -> HostInfo {
    HostInfo { word_bits, ..fake_host() }
}

#[test]
fn built_in_profiles_have_the_recorded_settings() {
    let mut summary = String::new();
    for name in Profile::names() {
        let description = Profile::built_in(name, sections()).unwrap().description;
        assert!(!description.is_empty(), "{name}");
        summary += &format!("{name}: {description}\n");

        for word_bits in [32, 64] {
            let settings =
                resolve(&format!("--board {name}"), &host_with_word_bits(word_bits)).unwrap();
            summary += &format!("  {word_bits} bits: {}\n", summarize(&settings));

            let hourly = AutoCompaction::Periodic(Duration::from_secs(3600));
            assert_eq!(settings.store.auto_compaction, Some(hourly), "{name}");
            let quota_bytes = settings.store.quota_bytes.unwrap();
            assert!(quota_bytes <= settings.resources.db_map_bytes_max / 2, "{name}");
        }
    }

    let advice = "If the change is intended, run the test with UPDATE_GOLDENFILES=1.";
    golden::assert_file("tests/core/config/boards.golden", &summary, advice);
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
            let args = format!("--board {name}");
            let report = solder_config::check(&parse_flags(&args), &host).unwrap();

            let from_report = resolve(&ConfigFile::new(&report).flag(), &host).unwrap();

            // Values in a file count as explicit, so Solder will not adjust them at run time. That
            // changes the following four fields, and nothing else.
            let mut expected = resolve(&args, &host).unwrap();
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
    assert!(settings_for_flags("--board none").board.is_explicit);
    assert!(!settings_for_flags("").board.is_explicit);
}

#[test]
fn a_profile_can_be_a_file() {
    let profile =
        ConfigFile::new("description = 'a box'\nmax-connections = 7\nflush-interval = '1m'\n");

    let settings = settings_for_flags(&format!("--board {} --flush-interval 2s", profile.path()));

    assert_eq!(settings.board.profile, Some(profile.path()));
    assert_eq!(settings.resources.connections_max, 7);
    assert_eq!(settings.resources.flush_interval, Duration::from_secs(2));
}

#[test]
fn rejects_invalid_profile_files() {
    // A profile may only tune Solder for the hardware, so it may not set `data-dir`.
    for text in ["data-dir = 'x'", "max-connections = 0"] {
        let profile = ConfigFile::new(text);
        golden::assert_message(text, &error_for_flags(&format!("--board {}", profile.path())));
    }
}

struct Sizes {
    /// The limit on the size of the database.
    quota_mib: u64,
    /// The address space that is reserved for the database.
    map_mib: u64,
}

#[track_caller]
fn assert_sizes(host: &HostInfo, args: &str, expected: Sizes) {
    let settings = resolve(args, host).unwrap();
    assert_eq!(settings.store.quota_bytes, Some(expected.quota_mib * MIB), "{args}");
    assert_eq!(settings.resources.db_map_bytes_max, expected.map_mib * MIB, "{args}");
}

/// The default quota is 2 GiB or half of the map, whichever is smaller. A larger explicit quota
/// grows the map to twice its size.
#[test]
fn the_quota_and_the_map_size_depend_on_each_other() {
    let host = host_with_word_bits(64);

    for (args, expected) in [
        ("", Sizes { quota_mib: 2048, map_mib: 16_384 }),
        ("--quota-backend-bytes=17179869184", Sizes { quota_mib: 16_384, map_mib: 32_768 }),
        ("--db-map-bytes=1GiB", Sizes { quota_mib: 512, map_mib: 1024 }),
        ("--board=rpi-4b", Sizes { quota_mib: 2048, map_mib: 4096 }),
    ] {
        assert_sizes(&host, args, expected);
    }
}

#[test]
fn a_32_bit_system_has_a_smaller_map() {
    let host = host_with_word_bits(32);

    for (args, expected) in [
        ("", Sizes { quota_mib: 512, map_mib: 1024 }),
        // A quota of 0 selects the default.
        ("--quota-backend-bytes=0", Sizes { quota_mib: 512, map_mib: 1024 }),
        ("--quota-backend-bytes=64MiB", Sizes { quota_mib: 64, map_mib: 1024 }),
        // The larger sizes of this profile are capped.
        ("--board=rpi-4b", Sizes { quota_mib: 512, map_mib: 1024 }),
    ] {
        assert_sizes(&host, args, expected);
    }
}

#[test]
fn a_flag_for_one_size_adjusts_the_other_size_of_a_profile() {
    let host = host_with_word_bits(32);

    for (flag, expected) in [
        ("", Sizes { quota_mib: 128, map_mib: 512 }),
        ("--quota-backend-bytes=400MiB", Sizes { quota_mib: 400, map_mib: 800 }),
        ("--quota-backend-bytes=0", Sizes { quota_mib: 256, map_mib: 512 }),
        ("--db-map-bytes=128MiB", Sizes { quota_mib: 64, map_mib: 128 }),
    ] {
        assert_sizes(&host, &format!("--board=rpi-zero-w {flag}"), expected);
    }
}

#[test]
fn a_small_disk_lowers_only_the_quota_of_a_profile() {
    let small_disk = HostInfo {
        disk_space: |data_dir| {
            assert_eq!(data_dir, Path::new("/srv/default.solder"));
            Some(DiskSpace { free_bytes: 100 * MIB, database_bytes: 20 * MIB })
        },
        ..fake_host()
    };

    // Half of the space that the database can use: 100 MiB that are free, and its own 20 MiB.
    assert_eq!(resolve("--board=rpi-4b", &small_disk).unwrap().store.quota_bytes, Some(60 * MIB));
    assert_eq!(resolve("", &small_disk).unwrap().store.quota_bytes, Some(2048 * MIB));
}

#[test]
fn rejects_sizes_that_do_not_fit_a_32_bit_address_space() {
    for args in ["--quota-backend-bytes=2147483648", "--db-map-bytes=2GiB"] {
        golden::assert_message(args, &resolve(args, &host_with_word_bits(32)).unwrap_err());
    }
}
