//! `solder status --wait` returns only when it is safe to stop the next board.

use test_support::{Cluster, Server, assert_contains, require};

#[test]
fn writes_continue_through_a_rolling_restart() {
    require::solder();
    let mut cluster = Cluster::with_voters(3).bootstrap();

    for member in cluster.all() {
        let other = cluster.all_but(member)[0];
        cluster.cli(member).ok("status --wait");
        cluster.kill(member);

        // The others still count the member as online, and its own server is down.
        let mut waits = [other, member].map(|at| cluster.cli(at).spawn("status --wait"));
        cluster.cli(other).retry("put key value");
        for wait in &mut waits {
            wait.wait_for_stderr(|text| text.contains("Waiting"));
            assert!(wait.is_running(), "{}", wait.stderr());
        }

        cluster.spawn(member);
        for wait in waits {
            let output = wait.wait();
            assert!(output.is_success(), "{output:?}");
            assert_contains(&output.stderr, "It is safe to stop the next board");
        }
    }
}

#[test]
fn fails_after_the_time_limit_if_a_board_has_just_frozen() {
    require::solder();
    let cluster = Cluster::with_voters(3).bootstrap();
    let leader = cluster.leader();
    let follower = cluster.follower();
    cluster.cli(leader).ok("status --wait");

    cluster.pause(follower);
    assert_contains(&cluster.cli(leader).fails("status --wait 1s"), "not safe to stop a board");
}

#[test]
fn does_not_promise_failover_to_a_single_board() {
    let output = Server::new().started().cli().run("status --wait");

    assert!(output.is_success(), "{output:?}");
    assert_contains(&output.stderr, "Writes stop while the voter is down");
}
