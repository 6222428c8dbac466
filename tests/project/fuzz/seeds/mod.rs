//! Generates the seeds of the fuzz targets whose formats are binary. A seed is a valid input in
//! `fuzz/corpus/` that mutations start from.
//!
//! To write the files, run `UPDATE_GOLDENFILES=1 cargo test --test integration fuzz::seeds`.
//! The variable is the one that updates the expected output of other tests. Here, it only writes.

mod network;
mod peer;
mod protobuf;
mod raft;
mod store;

use std::{env, fs};

use test_support::repo_path;

struct Seed {
    /// `TARGET/NAME`, relative to `fuzz/corpus/`.
    path: String,
    bytes: Vec<u8>,
}

impl Seed {
    fn new(target: &str, name: &str, bytes: &[u8]) -> Seed {
        Seed { path: format!("{target}/{name}"), bytes: bytes.to_vec() }
    }
}

/// The contents are not compared, because a seed in an older encoding is still a useful input.
#[test]
fn every_generated_seed_is_in_the_corpus() {
    let should_write = env::var("UPDATE_GOLDENFILES").as_deref() == Ok("1");
    let seeds = [store::seeds(), peer::seeds(), raft::seeds(), protobuf::seeds(), network::seeds()];

    for seed in seeds.iter().flatten() {
        let path = repo_path("fuzz/corpus").join(&seed.path);
        if should_write {
            fs::write(&path, &seed.bytes).unwrap();
        }
        assert!(path.exists(), "{} is missing. Run this test with UPDATE_GOLDENFILES=1", seed.path);
    }
}
