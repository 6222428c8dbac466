//! Reads and follows the advice of boards whose data is in conflict.

use test_support::{Cluster, wait};

use super::JOIN_EXISTING;
use super::requests::get;

/// Waits until the status on every board says to keep the data of one board, and returns that board.
#[track_caller]
pub(crate) fn wait_for_advice(cluster: &Cluster, candidates: &[usize]) -> usize {
    let keeper = wait::until_ok(wait::TIMEOUT, || {
        let statuses: Vec<_> = cluster.all().iter().map(|&at| status_text(cluster, at)).collect();
        let is_advised = |keeper: &usize| {
            let advice = format!("` (with the server stopped) on m{keeper}");
            let own_command =
                format!("solder recover --data-dir {}", cluster.data_dir(*keeper).display());
            statuses.iter().all(|status| status.contains(&advice) && !status.contains("Healthy"))
                && statuses[*keeper].contains(&own_command)
        };
        candidates.iter().copied().find(is_advised).ok_or(statuses)
    });

    for member in cluster.all() {
        assert_eq!(get(cluster.address(member), "/readyz?exclude=non_learner").status, 503);
        assert_eq!(get(cluster.address(member), "/livez").status, 200);
        for blame in ["storage-damaged", "storage-repaired", "card-failing"] {
            assert!(cluster.server(member).conditions(blame).is_empty(), "{blame} at m{member}");
        }
    }
    keeper
}

pub(crate) fn status_text(cluster: &Cluster, member: usize) -> String {
    let output = cluster.cli(member).run("status");
    Vec::from_iter(output.stdout.split_whitespace()).join(" ")
}

#[track_caller]
fn run_offline(cluster: &Cluster, member: usize, command: &str) {
    cluster.cli(member).ok(format!("{command} --data-dir {}", cluster.data_dir(member).display()));
}

/// Makes a new cluster from the data of `keeper`, and adds one other board, which it returns.
pub(crate) fn follow_advice(cluster: &mut Cluster, keeper: usize) -> usize {
    for member in cluster.all() {
        cluster.stop(member);
    }
    run_offline(cluster, keeper, "recover --yes");
    cluster.spawn_with_members(keeper, &[keeper], &[]);

    let other = cluster.all_but(keeper)[0];
    run_offline(cluster, other, "join --fresh --static");
    let is_learner = false;
    cluster.add_member(keeper, other, is_learner);
    cluster.spawn_with_members(other, &[keeper, other], &[JOIN_EXISTING]);

    cluster.put(other, "recovered", "1");
    for member in [keeper, other] {
        assert!(cluster.server(member).conditions("data-conflict").is_empty());
    }
    other
}
