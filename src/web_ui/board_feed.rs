//! Produces the `boards` events of one open web UI.
//!
//! Each event has a summary of the status that `solder status` shows. The web UI displays it,
//! and draws no conclusions of its own about the cluster's health.

use std::rc::Rc;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};
use solder_api::codec::text::json_text;
use solder_api::overview::boards::BoardsSnapshot;
use solder_api::overview::conditions_with;
use solder_api::status::{BoardStatus, ClusterInfo, ClusterStatus, is_board_offline};
use solder_client::rpc::Condition;

use super::{Api, Caller};

/// A summary reads all devices, and the services that have a problem. The pause after it is this
/// many times as long as the summary took, so that an open web UI uses little of a small board's
/// time.
const PAUSE_FACTOR: u32 = 10;

/// A summary also takes long if it has only waited, for example for a leader that has failed.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The web UI only counts further problems with the same code.
const PROBLEMS_PER_CODE_MAX: usize = 10;

/// The facts about the boards that can change the state of every device and service.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Outages {
    offline_boards: Vec<String>,
    pub(super) is_cut_off: bool,
    is_leaderless: bool,
}

impl Outages {
    pub(super) fn of(api: &Api, snapshot: &BoardsSnapshot) -> Outages {
        let names = snapshot.boards.iter().map(|board| &board.name);
        let offline = names.filter(|name| is_board_offline(&snapshot.boards, name));
        Outages {
            offline_boards: offline.cloned().collect(),
            is_cut_off: !api.member.health().is_current(),
            is_leaderless: !snapshot.cluster.has_leader,
        }
    }
}

/// Remembers what the web UI shows.
#[derive(Default)]
pub(super) struct BoardFeed {
    boards: Rc<BoardsSnapshot>,
    outages: Outages,
    summary: Value,
    paused_until: Option<Instant>,
}

impl BoardFeed {
    /// Returns an event if the boards or the summary have changed.
    pub(super) async fn update(
        &mut self,
        api: &Api,
        caller: &Caller,
        current: Rc<BoardsSnapshot>,
        outages: Outages,
    ) -> Vec<(&'static str, String)> {
        let mut has_changed = current != self.boards;

        let started = Instant::now();
        if outages != self.outages || self.paused_until.is_none_or(|until| until <= started) {
            let summary = summarize(&conditions_with(api, caller, &current).await, &outages);
            has_changed |= summary != self.summary;
            self.summary = summary;
            self.outages = outages;
            self.paused_until = Some(started + (started.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
        if !has_changed {
            return Vec::new();
        }

        let changed = current.boards.iter().filter(|board| !self.boards.boards.contains(board));
        let event = BoardsEvent {
            cluster: &current.cluster,
            ids: current.boards.iter().map(|board| board.id.as_str()).collect(),
            changed: changed.collect(),
            status: &self.summary,
        };
        let json = json_text(&event);
        self.boards = current;
        vec![("boards", json)]
    }
}

#[derive(Serialize)]
struct BoardsEvent<'a> {
    cluster: &'a ClusterInfo,
    ids: Vec<&'a str>,
    changed: Vec<&'a BoardStatus>,
    status: &'a Value,
}

/// `problems` has a group for each code that needs attention, with the most severe first.
fn summarize(status: &ClusterStatus, outages: &Outages) -> Value {
    let mut groups: Vec<Vec<&Condition>> = Vec::new();
    for condition in status.conditions.iter().filter(|condition| condition.needs_attention()) {
        match groups.iter_mut().find(|group| group[0].code == condition.code) {
            Some(group) => group.push(condition),
            None => groups.push(vec![condition]),
        }
    }

    let problems = groups.iter().map(|group| {
        let first = &group[..group.len().min(PROBLEMS_PER_CODE_MAX)];
        json!({ "count": group.len(), "conditions": first })
    });
    json!({
        "headline": status.headline_parts,
        "problems": Vec::from_iter(problems),
        "offlineBoards": outages.offline_boards,
        "isPartial": status.is_partial,
    })
}
