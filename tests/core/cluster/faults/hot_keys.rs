//! A member that is cut off keeps running, and so keeps its cache of recently read keys. After it
//! has caught up by copying the leader's store, that cache must not return the old values.
//!
//! Each member is a process in its own network namespace, so the test can drop its peers' packets.

use test_support::program::is_etcd;
use test_support::wait::{self, TIMEOUT};

use super::{FAST_ELECTIONS, operations, start_cluster};

/// More than the leader keeps of its Raft log in memory, so that it has to send its whole store.
const FILLER_VALUES: usize = 100;
const FILLER_VALUE_BYTES: usize = 32 << 10;

#[test]
#[ignore = "needs root"]
fn copied_store_replaces_the_cached_keys() {
    let mut cluster = start_cluster(3, &FAST_ELECTIONS);
    let leader = cluster.newest_leader();
    let follower = cluster.all_but(leader)[0];
    cluster.put(leader, "changed", "old");
    cluster.put(leader, "deleted", "old");

    // These reads fill the follower's cache, also with the fact that a key does not exist.
    assert_eq!(cluster.value(follower, "changed").as_deref(), Some("old"));
    assert_eq!(cluster.value(follower, "deleted").as_deref(), Some("old"));
    assert_eq!(cluster.value(follower, "created"), None);

    cluster.isolate(follower);
    // The leader keeps its log for a follower that has responded within an election timeout. Once
    // the follower has given up on the leader, that time has passed.
    wait::until("the follower has no leader", || cluster.wait_for_status(follower).leader == 0);
    cluster.put(leader, "changed", "new");
    cluster.put(leader, "created", "new");
    let mut client = cluster.client(leader);
    client.retry(TIMEOUT, |client| client.delete(b"deleted"));
    for _ in 0..FILLER_VALUES {
        client.retry(TIMEOUT, |client| client.put(b"filler", &[b'.'; FILLER_VALUE_BYTES]));
    }
    operations::heal(&mut cluster);

    assert_eq!(cluster.value(follower, "changed").as_deref(), Some("new"));
    assert_eq!(cluster.value(follower, "deleted"), None);
    assert_eq!(cluster.value(follower, "created").as_deref(), Some("new"));
    if !is_etcd() {
        cluster.wait_for_log(follower, "copying the cluster's data");
    }
}
