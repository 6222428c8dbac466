//! Each mirrored key has exactly one source. A mirror rejects cycles, overlapping prefixes, and a
//! source that has lost its data.
//!
//! All servers here have the same settings, and so the same cluster ID. The mirror must tell them
//! apart by their histories.
//!
//! `solder mirror` copies a prefix from a *source* cluster to a *target* cluster, where it stores a
//! *checkpoint* with the source's last copied revision. `a.cli().ok(once(&b, flags))` copies once
//! from `b` to `a`, or from `a` to `b` with `--to`. `--overwrite` lets a mirror replace keys that
//! the target already has. `contents` lists the keys below `s/`.

use std::fs;

use test_support::{Server, assert_contains, golden};

use super::{compact, contents, once};

/// Returns a source with the key `s/a`, and a target that has mirrored `s/` from it.
fn mirrored_pair() -> (Server, Server) {
    let source = Server::new().started();
    let target = Server::new().started();
    source.cli().ok("put s/a 1");
    target.cli().ok(once(&source, "--prefix=s/"));
    (source, target)
}

#[test]
fn rejects_mirroring_a_cluster_to_itself() {
    let server = Server::new().started();
    server.cli().ok("put s/a 1");

    let stderr = server.cli().fails(once(&server, "--prefix=s/ --overwrite"));

    golden::assert_message("error", &stderr);
}

#[test]
fn rejects_mirroring_keys_back_to_their_source() {
    let (source, target) = mirrored_pair();

    let pull = source.cli().fails(once(&target, "--prefix=s/deeper/ --overwrite"));
    golden::assert_message("pull part of the prefix", &pull);

    let push = target.cli().fails(once(&source, "--prefix=s/ --to --overwrite"));
    golden::assert_message("push", &push);
}

#[test]
fn rejects_a_prefix_that_overlaps_another_mirror() {
    let (source, target) = mirrored_pair();

    // Without a prefix, the mirror would cover all keys.
    golden::assert_message("error", &target.cli().fails(once(&source, "--overwrite")));
}

#[test]
fn a_source_with_a_new_sd_card_does_not_empty_the_only_copy() {
    let (mut source, target) = mirrored_pair();
    // Move the checkpoint to revision 4.
    source.cli().ok("put s/deleted 1");
    source.cli().ok("del s/deleted");
    target.cli().ok(once(&source, "--prefix=s/"));

    source.kill();
    fs::remove_dir_all(source.data_dir()).unwrap();
    source.start();

    // The emptied source starts at revision 1. `compact` writes one key and deletes the history, so
    // the source's revision is first below, then at, and then past the checkpoint. Each time, the
    // mirror must refuse to delete the target's keys without `--overwrite`.
    for _ in 0..6 {
        assert_contains(&target.cli().fails(once(&source, "--prefix=s/")), "--overwrite");
        compact(&source);
    }
    assert_eq!(contents(&target), "s/a=1");
}

#[test]
fn mirrors_form_a_chain_but_not_a_cycle() {
    let chain: Vec<Server> = (0..4).map(|_| Server::new().started()).collect();
    let last = &chain[3];
    chain[0].cli().ok("put s/a 1");

    // The second round resumes each mirror from its checkpoint.
    for _ in 0..2 {
        for pair in chain.windows(2) {
            pair[1].cli().ok(once(&pair[0], "--prefix=s/"));
        }
    }
    assert_eq!(contents(last), "s/a=1");

    for (index, earlier) in chain[..3].iter().enumerate() {
        let stderr = earlier.cli().fails(once(last, "--prefix=s/ --overwrite"));
        golden::assert_message(&format!("back to server {index}"), &stderr);
    }
}
