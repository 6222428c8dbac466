//! Runs the fuzz targets briefly, with any compiler: with their whole corpora, and with random
//! mutations of them.
//!
//! `FUZZ_SECONDS=600` runs longer, and `FUZZ_SEED=..` repeats a run. An input that fails is kept in
//! `target/fuzz/`. For fuzzing guided by coverage, see `fuzz/README.md`.

#[path = "../../../fuzz/targets/mod.rs"]
#[allow(unreachable_pub, reason = "shared with the fuzz crate")]
mod targets;

mod mutate;
mod seeds;

use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use test_support::random::env_number;

use super::fuzz::mutate::Mutator;
use super::fuzz::targets::{ALL, Target};

const SECONDS: u64 = 2;

/// Larger inputs cost more time than they are worth.
const INPUT_BYTES_MAX: usize = 64 << 10;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn corpus(name: &str) -> Vec<Vec<u8>> {
    let folder = root().join("fuzz/corpus").join(name);
    let entries =
        fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a file").path()).collect();
    paths.sort();
    paths.iter().map(|path| fs::read(path).expect("a file that can be read")).collect()
}

fn fuzz(name: &str) {
    let (_, target) = ALL.iter().find(|(other, _)| *other == name).expect("it is a target");
    let corpus = corpus(name);
    assert!(!corpus.is_empty(), "{name} has no corpus");
    corpus.iter().for_each(|input| run(name, *target, input));

    // An ordinary run is repeatable. Only a run with a chosen length explores new inputs.
    let seconds: Option<u64> = env_number("FUZZ_SECONDS");
    let default_seed = if seconds.is_some() { fastrand::u64(..) } else { 0 };
    let seed = env_number("FUZZ_SEED").unwrap_or(default_seed);
    println!("FUZZ_SEED={seed}");
    let mut mutator = Mutator::new(seed, &corpus);
    let end = Instant::now() + Duration::from_secs(seconds.unwrap_or(SECONDS));
    let mut runs = 0u64;
    while Instant::now() < end {
        let mut input = mutator.next();
        input.truncate(INPUT_BYTES_MAX);
        run(name, *target, &input);
        runs += 1;
    }
    println!("{name}: {} inputs kept, {runs} mutated", corpus.len());
}

/// Runs a target, and keeps the input if it fails.
fn run(name: &str, target: Target, input: &[u8]) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| target(input))) {
        let folder = root().join("target/fuzz");
        let file = folder.join(format!("{name}-{:08x}", crc32fast::hash(input)));
        let kept = fs::create_dir_all(&folder).and_then(|()| fs::write(&file, input));
        eprintln!("the input is in {} ({kept:?})", file.display());
        resume_unwind(panic);
    }
}

/// Makes a test of every target.
macro_rules! tests {
    ($($(#[$condition:meta])? $name:ident)*) => {
        $(#[test]
        $(#[$condition])?
        fn $name() {
            fuzz(stringify!($name));
        })*

        const TESTED: &[&str] = &[$($(#[$condition])? stringify!($name)),*];
    };
}

tests! {
    http_head http_chunked json_bodies proto_messages wal_records snapshot_stream etcd_snapshot
    command_decode peer_greeting peer_frames raft_step txn_text
    #[cfg(feature = "grpc")] http2_authority
}

#[test]
fn every_target_has_a_test_and_a_file() {
    let names: BTreeSet<&str> = ALL.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, TESTED.iter().copied().collect());
    for name in names {
        assert!(
            root().join(format!("fuzz/fuzz_targets/{name}.rs")).exists(),
            "{name} cannot be run by cargo-fuzz"
        );
    }
}
