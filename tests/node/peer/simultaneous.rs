//! Both sides connect at the same time.

use std::time::Duration;

use test_support::wait::until_async;

use super::fixture::{Board, options, run};

#[test]
fn simultaneous_connections_are_reduced_to_one() {
    run(|executor| async move {
        let mut duels = 0;
        for _ in 0..10 {
            let board = |id| {
                let mut options = options(id);
                options.limits.tick_interval = Duration::from_millis(25);
                Board::start_at(&executor, options, "http://127.0.0.1:0")
            };
            let (one, two) = (board(1), board(2));
            one.keeps(&[&two]);
            two.keeps(&[&one]);
            one.reaches(&two).await;
            two.reaches(&one).await;
            duels += u64::from(one.figures(2).connections[0] == 2);
            let sent = one.figures(2).connections;
            // The superfluous connection ends. No peer counts as lost, and no new connection
            // replaces it.
            goes_on(&one, &two).await;
            assert_eq!(one.figures(2).connections, sent);
            assert_eq!(
                (one.met(), two.met()),
                (vec![2], vec![1]),
                "each side reports one connection"
            );
            assert_eq!((one.lost(), two.lost()), (vec![], vec![]));
        }
        println!("{duels} of 10 rounds were duels");
        assert!(duels > 0, "nothing was tested");
    });
}

/// Heartbeats continue on the remaining connection.
async fn goes_on(one: &Board, two: &Board) {
    for _ in 0..8 {
        crate::peer::fixture::pause(Duration::from_millis(25)).await;
        one.reaches(two).await;
        two.reaches(one).await;
    }
    until_async("connected", || one.is_connected(2) && two.is_connected(1)).await;
}
