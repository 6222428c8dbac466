//! Looks for the boards of the cluster that this board was restored or recovered from, and passes
//! them to `split`. Those boards do not call this board if it has a new address, or was removed.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::blocking::unblock;
use solder_base::signal::join_all;
use solder_base::types::MemberRow;
use solder_datadir::board::FormerCluster;
use solder_datadir::board::record::FORMER_CLUSTER;
use solder_peer::PeerUrl;

use crate::Health;

/// The pause between searches. With the timeout of a search, it is below `FORMER_PEER_TTL`.
const INTERVAL: Duration = Duration::from_secs(4);

/// If no board has responded for this long, the boards are probably lost. The search then slows
/// down.
const QUIET_AFTER: Duration = Duration::from_secs(600);
const QUIET_INTERVAL: Duration = Duration::from_secs(60);

/// Bounds the TLS handshakes of one search. Any single board reveals a split.
const URLS_PER_SEARCH: usize = 8;

impl Health {
    /// Never returns.
    pub async fn watch_former_peers(&self) {
        let file = FORMER_CLUSTER.file(&self.engine.options().data_dir);
        if let Some(former) = unblock(move || file.load_if_intact::<FormerCluster>()).await {
            Box::pin(self.search_until_rejoined(&former)).await;
        }
        pending().await
    }

    async fn search_until_rejoined(&self, former: &FormerCluster) {
        let mut found: Option<String> = None;
        let mut found_at = Instant::now();

        loop {
            let mut urls = self.unused_urls(former);
            fastrand::shuffle(&mut urls);
            urls.sort_by_key(|url| Some(url) != found.as_ref());
            urls.truncate(URLS_PER_SEARCH);

            let results =
                join_all(urls.iter().map(|url| self.look_for_former_peer(former, url))).await;
            found =
                urls.into_iter().zip(results).find_map(|(url, is_found)| is_found.then_some(url));
            if found.is_some() {
                found_at = Instant::now();
            }

            let is_quiet = found_at.elapsed() >= QUIET_AFTER;
            if is_quiet && self.have_all_rejoined(former) {
                return;
            }
            Timer::after(if is_quiet { QUIET_INTERVAL } else { INTERVAL }).await;
        }
    }

    /// Returns whether a board of the old cluster responds at `url`, and records that board.
    async fn look_for_former_peer(&self, former: &FormerCluster, url: &str) -> bool {
        let own_id = former.own_id_at(url);
        let Ok(url) = PeerUrl::parse(url) else { return false };
        let request =
            self.engine.connections.with_peers(|peers| peers.greet_former_peer(url, own_id));
        let Ok(request) = request else { return false };
        let Some(board) = request.await else { return false };

        // The old cluster's ID would prove nothing, because all default installations share it.
        let is_related = board.has_same_ca || former.has_incarnation(board.greeting.incarnation);
        let is_former_peer = is_related && board.greeting.cluster != self.engine.identity().cluster;
        if is_former_peer {
            self.split.borrow_mut().record_former_peer(
                &self.engine,
                board.address,
                board.greeting.has_leader,
            );
        }
        is_former_peer
    }

    /// The old cluster's peer URLs that no member of this cluster has.
    fn unused_urls(&self, former: &FormerCluster) -> Vec<String> {
        let rows = self.member_rows();
        let mut urls: BTreeSet<&String> =
            former.members.iter().flat_map(|old| &old.peer_urls).collect();
        urls.retain(|url| !rows.iter().any(|row| row.peer_urls.contains(url)));
        urls.into_iter().cloned().collect()
    }

    fn have_all_rejoined(&self, former: &FormerCluster) -> bool {
        let rows = self.member_rows();
        former.members.iter().all(|old| rows.iter().any(|row| row.name == old.name))
    }

    fn member_rows(&self) -> Vec<MemberRow> {
        self.engine.membership().members().filter_map(|id| self.engine.member_row(id)).collect()
    }
}
