//! Each key that `solder mirror` copies has exactly one source. A mirror rejects cycles,
//! overlapping prefixes, and a source that has lost its data.
//!
//! The command normally runs at the target, and with `--to` at the source. It stores a *checkpoint*
//! at the target, with the last revision that it has copied. All servers here have the same cluster
//! ID, so the mirror must tell them apart by their histories.

use std::fs;

use test_support::{Server, assert_contains, golden};

use super::{compact_history, mirror_once_with_flags, mirrored_keys};

/// Returns a source with the key `s/a`, and a target that has mirrored `s/` from it.
fn mirrored_pair() -> (Server, Server) {
    let source = Server::new().started();
    let target = Server::new().started();
    source.cli().ok("put s/a 1");
    target.cli().ok(mirror_once_with_flags(&source, "--prefix=s/"));
    (source, target)
}

#[test]
fn rejects_mirroring_a_cluster_to_itself() {
    let server = Server::new().started();
    server.cli().ok("put s/a 1");

    let stderr = server.cli().fails(mirror_once_with_flags(&server, "--prefix=s/ --overwrite"));

    golden::assert_message("error", &stderr);
}

#[test]
#[ignore = "slow"]
fn rejects_mirroring_keys_back_to_their_source() {
    let (source, target) = mirrored_pair();

    let pull =
        source.cli().fails(mirror_once_with_flags(&target, "--prefix=s/deeper/ --overwrite"));
    golden::assert_message("pull part of the prefix", &pull);

    let push = target.cli().fails(mirror_once_with_flags(&source, "--prefix=s/ --to --overwrite"));
    golden::assert_message("push", &push);
}

#[test]
#[ignore = "slow"]
fn rejects_a_prefix_that_overlaps_another_mirror() {
    let (source, target) = mirrored_pair();

    // Without a prefix, the mirror would cover all keys.
    let stderr = target.cli().fails(mirror_once_with_flags(&source, "--overwrite"));

    golden::assert_message("error", &stderr);
}

#[test]
#[ignore = "slow"]
fn a_source_with_a_new_sd_card_does_not_empty_the_only_copy() {
    let (mut source, target) = mirrored_pair();
    // Move the checkpoint to revision 4.
    source.cli().ok("put s/deleted 1");
    source.cli().ok("del s/deleted");
    target.cli().ok(mirror_once_with_flags(&source, "--prefix=s/"));

    source.kill();
    fs::remove_dir_all(source.data_dir()).unwrap();
    source.start();

    // The emptied source starts at revision 1, and each compaction also writes one key. So its
    // revision is first below, then at, and then past the checkpoint. Each time, the mirror must
    // refuse to delete the target's keys without `--overwrite`.
    for _ in 0..6 {
        let stderr = target.cli().fails(mirror_once_with_flags(&source, "--prefix=s/"));
        assert_contains(&stderr, "--overwrite");
        compact_history(&source);
    }
    assert_eq!(mirrored_keys(&target), "s/a=1");
}

#[test]
#[ignore = "slow"]
fn mirrors_form_a_chain_but_not_a_cycle() {
    let chain: Vec<Server> = (0..4).map(|_| Server::new().started()).collect();
    let last = &chain[3];
    chain[0].cli().ok("put s/a 1");

    // The second round resumes each mirror from its checkpoint.
    for _ in 0..2 {
        for (source, target) in chain.iter().zip(&chain[1..]) {
            target.cli().ok(mirror_once_with_flags(source, "--prefix=s/"));
        }
    }
    assert_eq!(mirrored_keys(last), "s/a=1");

    for (index, earlier) in chain[..3].iter().enumerate() {
        let stderr = earlier.cli().fails(mirror_once_with_flags(last, "--prefix=s/ --overwrite"));
        golden::assert_message(&format!("back to server {index}"), &stderr);
    }
}

#[test]
fn notices_a_replaced_source_that_has_compacted_its_history() {
    let (_source, target) = mirrored_pair();
    let replacement = Server::new().started();
    for _ in 0..4 {
        compact_history(&replacement);
    }

    let stderr = target.cli().fails(mirror_once_with_flags(&replacement, "--prefix=s/"));

    assert_contains(&stderr, "was restored or replaced");
    assert_eq!(mirrored_keys(&target), "s/a=1");
}
