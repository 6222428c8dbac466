//! Predicts what the service catalog must list in the random test of the parent module.
//!
//! The test records here each instance that it registers, breaks or drains (takes out of service).
//! It then compares the model's [`View`] with the responses of the real boards.

use std::collections::BTreeMap;
use std::net::TcpListener;

pub(super) const BOARDS: usize = 3;

/// Maps the port of each listed instance to whether it is healthy.
pub(super) type View = BTreeMap<u16, bool>;

/// An instance of a service.
pub(super) struct TestInstance {
    pub(super) service: &'static str,
    /// Tells the instances on one board apart.
    pub(super) id: String,
    pub(super) board: usize,
    /// Unique in the whole cluster.
    pub(super) port: u16,
    /// The socket to which health checks connect. `None` while the instance is broken.
    pub(super) listener: Option<TcpListener>,
    pub(super) is_drained: bool,
}

#[derive(Default)]
pub(super) struct CatalogModel {
    pub(super) instances: Vec<TestInstance>,
    /// Independent of the drains of the board's instances.
    pub(super) is_board_drained: [bool; BOARDS],
}

impl CatalogModel {
    /// Returns the correct view for a board that can reach only these boards, including itself.
    pub(super) fn expected_view(&self, reachable_boards: &[usize]) -> View {
        let mut view = View::new();
        for instance in &self.instances {
            let responds =
                instance.listener.is_some() && reachable_boards.contains(&instance.board);
            let is_drained = instance.is_drained || self.is_board_drained[instance.board];
            view.insert(instance.port, responds && !is_drained);
        }
        view
    }

    /// Like `expected_view`, but lists only the board's own instances.
    pub(super) fn expected_local_view(&self, board: usize) -> View {
        let all = self.expected_view(&[board]);
        let local = self.instances.iter().filter(|instance| instance.board == board);
        local.map(|instance| (instance.port, all[&instance.port])).collect()
    }
}
