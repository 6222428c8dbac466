//! Runs the members of a cluster in the test's process, with real files and loopback connections.

use std::time::Duration;

use smol::Task;
use solder_datadir::board::{Bootstrap, InitialCluster, Options};
use solder_engine::options::MemberIds;
use solder_member::RunningMember;
use solder_peer::{PeerListener, PeerUrl, Peers};
use tempfile::{TempDir, tempdir};
use test_support::runtime::{eventually, executor, spawn};
use test_support::server::free_address;

use super::fixture::options;

/// A member's settings and data directory.
pub(crate) struct Board {
    pub(crate) options: Options,
    event_loop: Option<Task<()>>,
    _dir: TempDir,
}

impl Board {
    pub(crate) fn new(name: &str) -> Board {
        let dir = tempdir().unwrap();
        let mut options = options(&dir);
        name.clone_into(&mut options.name);
        options.peer_urls = vec![format!("http://{}", free_address())];
        options.timing.heartbeat = Duration::from_millis(50);
        Board { options, event_loop: None, _dir: dir }
    }

    /// Starts the member, which runs until it is stopped or this board is dropped.
    pub(crate) fn start(&mut self) -> RunningMember {
        let opened = solder_member::open(self.options.clone()).unwrap();
        let MemberIds { cluster, member, incarnation } = opened.ids();
        let mut peer_options = solder_peer::Options::new(cluster, member, incarnation);
        peer_options.start = opened.start_mark();

        let url = PeerUrl::parse(&self.options.peer_urls[0]).unwrap();
        let listeners = vec![PeerListener::bind(&url).unwrap()];
        let peers = Peers::start(peer_options, listeners, executor(), fastrand::Rng::new());

        let (member, event_loop) = solder_member::start(opened, Some(peers.unwrap()));
        self.event_loop = Some(spawn(async { event_loop.await.unwrap() }));
        member
    }

    pub(crate) async fn start_as_learner(&mut self, leader: &RunningMember) -> RunningMember {
        let is_learner = true;
        let peer_urls = self.options.peer_urls.clone();
        let (added, _) = leader.membership().add(peer_urls, is_learner).await.unwrap();

        self.options.start = Bootstrap::Join { cluster: leader.header().cluster, member: added.id };
        self.start()
    }

    /// `member` must be the last handle to this board's member.
    pub(crate) async fn stop(&mut self, member: RunningMember) {
        member.stop().await;
        self.event_loop.take().expect("the member runs").await;
    }
}

/// Starts a new cluster of these voters, with the first as its leader.
pub(crate) async fn start_voters<const N: usize>(boards: &mut [Board; N]) -> [RunningMember; N] {
    let mut cluster = InitialCluster::new();
    for Board { options, .. } in &*boards {
        cluster.insert(options.name.clone(), options.peer_urls.clone());
    }
    let members = boards.each_mut().map(|board| {
        board.options.start = Bootstrap::Static(cluster.clone());
        board.start()
    });

    let first = members[0].id();
    eventually("the first member leads", async || {
        for member in &members {
            // This fails on every member but the leader.
            let _ = member.maintenance().transfer_leadership(first).await;
        }
        members.iter().all(|member| member.maintenance().status().leader == Some(first))
    })
    .await;
    members
}
