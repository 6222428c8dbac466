//! Decides whether `solder join` has anything to do, before it changes a file or stops the server.
//!
//! A script may run the command on all boards in parallel. So a running member is left alone,
//! unless there is evidence that it needs the URL.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::types::MemberRow;
use solder_cli_base::errln;
use solder_cli_base::systemd::{Restart, Unit, poll};
use solder_client::rpc::{Condition, conditions};
use solder_config::{Sections, Settings};
use solder_join::JoinUrl;

use super::url_cluster::{BoardView, ClusterQuery, UrlCluster};
use super::wait::Joined;

/// A board that knows no leader after this time is not merely waiting for an election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub enum Membership {
    /// The board is a running member of the URL's cluster.
    Member(Joined),
    /// The board shares another cluster with other boards, so it cannot join with its data.
    OtherCluster,
    /// The server must start with the URL. The board is new, stopped, removed, damaged or cut off.
    NeedsJoin,
}

pub fn check(
    unit: &Unit,
    sections: Sections,
    url: &JoinUrl,
    replaces: Option<&str>,
    is_fresh: bool,
) -> Membership {
    // The join reports invalid settings, unless the new URL corrects them.
    let Ok(settings) = unit.settings(sections) else { return Membership::NeedsJoin };

    async_io::block_on(async {
        let Some(member) = LocalMember::find(unit, &settings).await else {
            return Membership::NeedsJoin;
        };

        let is_new_url = settings.cluster.discovery.as_ref() != Some(url);
        let cluster = member.query.identify(url, &member.view.list).await;
        if matches!(cluster, UrlCluster::Other) && member.view.list.members.len() > 1 {
            return Membership::OtherCluster;
        }
        if member.needs_join(&cluster, is_new_url, is_fresh).await {
            return Membership::NeedsJoin;
        }

        member.print_warnings(&cluster, is_new_url);
        Membership::Member(member.result(replaces))
    })
}

/// This board's running server.
struct LocalMember {
    query: ClusterQuery,
    view: BoardView,
    /// Empty if the server requires a login.
    conditions: Vec<Condition>,
}

impl LocalMember {
    async fn find(unit: &Unit, settings: &Settings) -> Option<LocalMember> {
        let query = ClusterQuery::new(settings)?;
        if !unit.is_running || !poll::is_serving(unit, &Restart::default()).await {
            return None;
        }

        // A board that was just admitted has no members yet, and its join is unfinished.
        let view = query.own_view().await.filter(|view| !view.list.members.is_empty())?;
        let conditions = poll::client(settings).ok()?.conditions().await.unwrap_or_default();
        Some(LocalMember { query, view, conditions })
    }

    async fn needs_join(&self, cluster: &UrlCluster, is_new_url: bool, is_fresh: bool) -> bool {
        let reports = |code| self.condition(code).is_some();
        // If the server ignores the configured URL, the right URL repairs that without a wipe.
        let has_ignored_url = reports(conditions::DISCOVERY_IGNORED) && !(is_new_url && is_fresh);
        if has_ignored_url || reports(conditions::CLUSTER_REPLACED) {
            return true;
        }

        match cluster {
            UrlCluster::Other => true,
            UrlCluster::Own(theirs) if theirs.list.removed.contains(&self.view.list.member) => true,
            _ if !is_new_url => false,
            // The URL's addresses may reconnect a board that has lost its cluster.
            UrlCluster::Own(theirs) => theirs.has_leader && self.lacks_leader().await,
            // The URL may belong to a restored board, which the server can find by mDNS.
            UrlCluster::Unconfirmed => {
                is_fresh && (reports(conditions::CLUSTER_SPLIT) || self.lacks_leader().await)
            }
        }
    }

    async fn lacks_leader(&self) -> bool {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut has_leader = self.view.has_leader;
        while !has_leader && Instant::now() < deadline {
            Timer::after(POLL_INTERVAL).await;
            has_leader = self.query.own_view().await.is_some_and(|view| view.has_leader);
        }
        !has_leader
    }

    fn condition(&self, code: conditions::Code) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.is(code))
    }

    fn print_warnings(&self, cluster: &UrlCluster, is_new_url: bool) {
        if let Some(split) = self.condition(conditions::CLUSTER_SPLIT) {
            errln!("Warning: {split}");
        }
        if is_new_url && matches!(cluster, UrlCluster::Unconfirmed) {
            errln!(
                "Warning: no board has confirmed that the URL belongs to this board's cluster. To \
                 join another cluster, use a new URL from `solder invite` there"
            );
        }
    }

    fn result(&self, replaces: Option<&str>) -> Joined {
        if let Some(forming) = self.condition(conditions::FORMING) {
            return Joined::forming(forming);
        }

        let list = &self.view.list;
        let names = list
            .members
            .iter()
            .map(|member| (member.id.0, MemberRow::decode(&member.row).unwrap_or_default().name));
        let not_replaced = self.condition(conditions::NOT_REPLACED);
        Joined::member(&names.collect(), list.member.0, replaces, not_replaced)
    }
}
