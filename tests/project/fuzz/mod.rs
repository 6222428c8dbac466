//! Runs each fuzz target briefly, on stable Rust: first with every file of its corpus, and then
//! with random mutations of these files. A target is a function that panics if it finds a bug.
//!
//! `FUZZ_SECONDS=600` runs longer. For fuzzing guided by coverage, see `fuzz/README.md`.

#[path = "../../../fuzz/targets/mod.rs"]
#[allow(unreachable_pub, reason = "shared with the fuzz crate")]
mod targets;

mod mutate;
mod seeds;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{env, fs, panic};

use test_support::{random, repo_path};

use self::mutate::Mutator;
use self::targets::Target;
use super::files::all_files;

const DEFAULT_SECONDS: u64 = 2;

/// Larger inputs are slow, and rarely reach more code.
const INPUT_BYTES_MAX: usize = 64 << 10;

/// Defines a test for each of these targets, and lists their names in `TESTED_TARGETS`.
macro_rules! fuzz_tests {
    ($($(#[$condition:meta])? $name:ident,)*) => {
        $(
            #[test]
            #[ignore = "slow"]
            $(#[$condition])?
            fn $name() {
                fuzz(stringify!($name), targets::$name);
            }
        )*

        const TESTED_TARGETS: &[&str] = &[$($(#[$condition])? stringify!($name)),*];
    };
}

fuzz_tests! {
    command_decode,
    consul_filter,
    dbus_message,
    dns_query,
    etcd_snapshot,
    #[cfg(feature = "grpc")]
    http2_authority,
    http_chunked,
    http_head,
    json_bodies,
    mdns_packet,
    mqtt_message,
    mqtt_stream,
    peer_frames,
    peer_greeting,
    pigpio_session,
    proto_messages,
    raft_step,
    snapshot_stream,
    txn_text,
    wal_records,
}

#[test]
fn every_target_has_a_test_and_a_libfuzzer_binary() {
    let names: BTreeSet<&str> = targets::ALL.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, TESTED_TARGETS.iter().copied().collect());

    for name in names {
        let binary = repo_path(format!("fuzz/fuzz_targets/{name}.rs"));
        assert!(binary.exists(), "cargo-fuzz cannot run {name}");
    }
}

fn fuzz(name: &str, target: Target) {
    let corpus = read_corpus(name);
    assert!(!corpus.is_empty(), "{name} has no corpus");
    for input in &corpus {
        run_and_save_failure(name, target, input);
    }

    let seconds = random::env_number("FUZZ_SECONDS").unwrap_or(DEFAULT_SECONDS);
    let deadline = Instant::now() + Duration::from_secs(seconds);
    let mut mutator = Mutator::new(random_seed(), &corpus);
    let mut mutations = 0u64;
    while Instant::now() < deadline {
        let mut input = mutator.next_input();
        input.truncate(INPUT_BYTES_MAX);
        run_and_save_failure(name, target, &input);
        mutations += 1;
    }
    println!("{name}: {} corpus files, {mutations} mutations", corpus.len());
}

/// An ordinary run always uses the same seed, so that an unrelated change does not fail it.
fn random_seed() -> u64 {
    let is_exploring = env::var_os("FUZZ_SECONDS").is_some() || env::var_os("SEED").is_some();
    if is_exploring { random::seed() } else { 0 }
}

fn read_corpus(name: &str) -> Vec<Vec<u8>> {
    let paths = all_files(format!("fuzz/corpus/{name}"));
    paths.iter().map(|path| fs::read(path).unwrap()).collect()
}

/// Runs a target. If it panics, saves the input in `target/fuzz/` and fails the test.
fn run_and_save_failure(name: &str, target: Target, input: &[u8]) {
    let Err(payload) = panic::catch_unwind(|| target(input)) else { return };

    let dir = repo_path("target/fuzz");
    let file = dir.join(format!("{name}-{:08x}", crc32fast::hash(input)));
    match fs::create_dir_all(&dir).and_then(|()| fs::write(&file, input)) {
        Ok(()) => eprintln!("The input is in {}", file.display()),
        Err(error) => eprintln!("Cannot save the input in {}: {error}", file.display()),
    }
    panic::resume_unwind(payload);
}
