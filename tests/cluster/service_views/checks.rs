//! The checks of the random test of the service catalog. They compute which instances must be
//! healthy, and compare that with each *view*: each interface that lists instances.
//!
//! The `Scenario` holds the running boards, and records which instances the test has added, broken
//! and drained. A `View` maps each instance's port to whether it is healthy.

use test_support::cluster::name;
use test_support::wait::{TIMEOUT, until_ok};

use super::views::View;
use super::{Scenario, TestResult};

impl Scenario {
    pub(super) fn wait_for_agreement(&self) {
        let expected = self.expected_view(|owner| Some(owner) != self.offline);
        for board in self.online_boards() {
            until_ok(TIMEOUT, || self.check_board(board, &expected));
        }
    }

    /// Returns the correct view for a board that can reach these boards. `is_reachable` takes the
    /// index of an instance's board. The drain of an instance and the drain of its board are
    /// independent, and either makes the instance unhealthy.
    pub(super) fn expected_view(&self, is_reachable: impl Fn(usize) -> bool) -> View {
        let mut view = View::new();
        for instance in &self.instances {
            let responds = instance.listener.is_some() && is_reachable(instance.board);
            let is_drained = instance.is_drained || self.is_board_drained[instance.board];
            view.insert(instance.port, responds && !is_drained);
        }
        view
    }

    pub(super) fn check_board(&self, board: usize, expected: &View) -> TestResult<()> {
        // The health checks would otherwise fill the listeners' backlogs.
        for listener in self.instances.iter().filter_map(|instance| instance.listener.as_ref()) {
            while listener.accept().is_ok() {}
        }

        // DNS lists only healthy instances, and `/self` lists only the board's own instances.
        let mut healthy = expected.clone();
        healthy.retain(|_, is_healthy| *is_healthy);
        let mut local = View::new();
        for instance in self.instances.iter().filter(|instance| instance.board == board) {
            local.insert(instance.port, expected[&instance.port]);
        }

        let catalog = self.catalog(board);
        for (view, actual, expected) in [
            ("/services", catalog.services_view()?, expected),
            ("Prometheus", catalog.prometheus_view()?, expected),
            ("Consul", catalog.consul_view()?, expected),
            ("status", catalog.status_view()?, expected),
            ("DNS", catalog.dns_view()?, &healthy),
            ("/self", catalog.self_view()?, &local),
        ] {
            if actual != *expected {
                let board = name(board);
                return Err(format!("{view} on {board}: {actual:?}, not {expected:?}").into());
            }
        }
        Ok(())
    }
}
