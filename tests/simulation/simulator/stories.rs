//! Stories: situations that occur too rarely at random are played scene by scene.
//!
//! A story checks the boards every millisecond, and does what its next scene needs. If a scene does
//! not come about in time, the story gives up: all boards get power, the network is repaired, and
//! the story begins again.

use solder_base::types::{Index, NodeId};
use solder_core::raft::{Node, Role};
use solder_core::replica::Event;

use super::Micros;
use super::Verdict;
use super::boards::{Image, Running};
use super::checkers::history::Op;
use super::clients::{Asked, Asker};
use super::knobs::{MILLI, SECOND};
use super::nemesis::Fault;
use super::world::{Happening, World};

/// All stories need three boards.
#[derive(Clone, Copy, Debug)]
pub enum Story {
    /// Raft thesis, figure 3.7: an entry of an older term reaches a majority, and then a board that
    /// never had the entry is elected.
    FigureEight,
    /// A leader with a slow clock is suspended after its round of heartbeats was answered.
    /// Meanwhile, others lead and write.
    StandingLeader,
    /// Two of three boards commit entries, and the storage of one of them is replaced with a copy
    /// from before. Then the other one is cut off, and the third, which has none of the entries,
    /// asks for votes.
    OldVoter,
}

/// The board with the slow clock in `StandingLeader`.
const SLOW: NodeId = NodeId(1);
const SLOW_PERCENT: u64 = 300;

/// Longer than an election takes.
const PATIENCE: Micros = 6 * SECOND;

/// After this time, all messages have arrived, because none takes longer in these worlds.
const UNDER_WAY: Micros = 150 * MILLI;

/// The current scene of a story.
#[derive(Clone, Copy, Debug, Default)]
enum Scene {
    #[default]
    Peace,
    /// The leader is cut off, and accepts writes that no other board gets.
    CutOff {
        first: NodeId,
    },
    /// The first leader has no power. Only it has the entries from `only` on.
    Orphans {
        first: NodeId,
        only: Index,
    },
    /// The second board has been elected, but is cut off.
    Second(Cast),
    /// The first and the third board run again, and the first is to lead in a later term.
    Return(Cast),
    /// The third board has acknowledged an older entry, and neither it nor the first has power.
    Dark(Cast),
    /// The second and the third board run again.
    Revenge(Cast),
    /// The leadership is being transferred to the slow board.
    HandingOver,
    /// The slow board leads. `ticks` is the number of its ticks so far.
    Leads {
        ticks: u64,
    },
    StandsStill,
    /// The storage of one board has been copied, and another one is cut off.
    Copied(Cast),
    /// The storage has been replaced with the copy. The first board, which has all entries, is cut
    /// off.
    Alone,
}

#[derive(Clone, Copy, Debug)]
struct Cast {
    first: NodeId,
    second: NodeId,
    third: NodeId,
    only: Index,
}

#[derive(Default)]
pub(super) struct Tale {
    scene: Scene,
    since: Micros,
    image: Option<Image>,
}

impl World {
    pub(super) fn begin_story(&mut self) {
        let Some(story) = self.knobs.story else { return };
        if let Story::StandingLeader = story {
            for board in self.boards.values_mut() {
                board.slow_clock = if board.id == SLOW { SLOW_PERCENT } else { 0 };
            }
        }
        self.schedule(SECOND, Happening::Strikes(Fault::Story(story)));
    }

    pub(super) fn tell_on(&mut self, story: Story) -> Verdict {
        self.schedule(MILLI, Happening::Strikes(Fault::Story(story)));
        let Tale { scene, since, .. } = self.tale;
        let lasts = self.now - since;
        let next = match story {
            Story::FigureEight => self.figure_eight(scene, lasts)?,
            Story::StandingLeader => self.standing_leader(scene, lasts)?,
            Story::OldVoter => self.old_voter(scene, lasts)?,
        };
        match next {
            Some(scene) => (self.tale.scene, self.tale.since) = (scene, self.now),
            None if lasts < PATIENCE => {}
            None => {
                self.all_is_well()?;
                (self.tale.scene, self.tale.since) = (Scene::Peace, self.now);
            }
        }
        Ok(())
    }

    fn all_is_well(&mut self) -> Verdict {
        self.wires.heal();
        self.with_disk().into_iter().try_for_each(|id| self.start(id))
    }

    fn node(&self, id: NodeId) -> Option<&Node> {
        self.boards[&id].running.as_ref().map(Running::node)
    }

    fn old_voter(&mut self, scene: Scene, lasts: Micros) -> Result<Option<Scene>, String> {
        match scene {
            Scene::Peace if lasts > SECOND => Ok(self.copy_one()),
            Scene::Copied(cast) => {
                let has_more =
                    |node: &Node| node.role() == Role::Leader && node.commit().0 > cast.only.0 + 2;
                let Some(image) = self.tale.image.take_if(|_| lasts > UNDER_WAY) else {
                    return Ok(None);
                };
                if !self.node(cast.first).is_some_and(has_more) {
                    self.tale.image = Some(image);
                    return Ok(None);
                }
                self.go_back_to(cast.second, image);
                self.wires.heal();
                self.start(cast.second)?;
                // The second board gets the greeting of the first, and nothing more from it.
                self.greet_first(cast.first, cast.second)?;
                self.wires.isolate(&[cast.first], &self.with_disk());
                Ok(Some(Scene::Alone))
            }
            Scene::Alone if lasts > PATIENCE - SECOND => {
                self.all_is_well()?;
                Ok(Some(Scene::Peace))
            }
            _ => Ok(None),
        }
    }

    fn copy_one(&mut self) -> Option<Scene> {
        let first = self.newest_leader()?;
        let only = self.node(first)?.commit();
        let mut others = self.with_disk().into_iter().filter(|id| *id != first);
        let (second, third) = (others.next()?, others.next()?);
        self.tale.image = self.copy_storage(second);
        self.wires.isolate(&[third], &self.with_disk());
        Some(Scene::Copied(Cast { first, second, third, only }))
    }

    fn figure_eight(&mut self, scene: Scene, lasts: Micros) -> Result<Option<Scene>, String> {
        match scene {
            Scene::Peace => Ok(self.newest_leader().map(|first| {
                self.wires.isolate(&[first], &self.with_disk());
                Scene::CutOff { first }
            })),
            Scene::CutOff { first } if lasts > UNDER_WAY => Ok(self.orphan(first)),
            Scene::Orphans { first, only } => Ok(self.hide_successor(first, only)),
            Scene::Second(cast) if lasts > UNDER_WAY => self.bring_back(cast),
            Scene::Return(cast) => Ok(self.cut_before_own_entry(cast)),
            Scene::Dark(cast) if lasts > UNDER_WAY => {
                self.start(cast.second)?;
                self.start(cast.third)?;
                Ok(Some(Scene::Revenge(cast)))
            }
            Scene::Revenge(cast) => match self.node(cast.second) {
                Some(second) if second.role() == Role::Leader && second.commit() > cast.only => {
                    self.all_is_well()?;
                    Ok(Some(Scene::Peace))
                }
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }

    /// Once the first board has a durable entry that no other board has, it loses power.
    fn orphan(&mut self, first: NodeId) -> Option<Scene> {
        let others = self.with_disk().into_iter().filter(|id| *id != first);
        let known = others.filter_map(|id| Some(self.node(id)?.last().index)).max()?;
        if self.node(first)?.durable() <= known {
            return None;
        }
        self.cut_power(first);
        self.wires.heal();
        Some(Scene::Orphans { first, only: known.next() })
    }

    /// The new leader is cut off. The third board loses power, and with it every message to it; its
    /// vote is already on its disk.
    fn hide_successor(&mut self, first: NodeId, only: Index) -> Option<Scene> {
        let second = self.newest_leader()?;
        let third = self.with_disk().into_iter().find(|id| *id != first && *id != second)?;
        self.wires.isolate(&[second], &self.with_disk());
        self.cut_power(third);
        Some(Scene::Second(Cast { first, second, third, only }))
    }

    fn bring_back(&mut self, cast: Cast) -> Result<Option<Scene>, String> {
        if self.node(cast.second).is_none_or(|second| second.durable() < cast.only) {
            return Ok(None);
        }
        self.cut_power(cast.second);
        self.wires.heal();
        self.start(cast.first)?;
        self.start(cast.third)?;
        Ok(Some(Scene::Return(cast)))
    }

    /// Waits until the third board has the entries that only the first had, but nothing of the
    /// first's new term. Then both lose power.
    fn cut_before_own_entry(&mut self, cast: Cast) -> Option<Scene> {
        let first = self.node(cast.first)?;
        let has_it = first.progress_of(cast.third)?.matched >= cast.only;
        if !has_it || self.node(cast.third)?.last().term == first.term() {
            return None;
        }
        self.cut_power(cast.first);
        self.cut_power(cast.third);
        Some(Scene::Dark(cast))
    }

    fn standing_leader(&mut self, scene: Scene, lasts: Micros) -> Result<Option<Scene>, String> {
        let leads = self.newest_leader();
        let ticks = self.boards[&SLOW].ticks;
        match scene {
            Scene::Peace | Scene::HandingOver if leads == Some(SLOW) => {
                Ok(Some(Scene::Leads { ticks }))
            }
            Scene::Peace => match leads {
                Some(leader) => {
                    let request = self.take(leader, Asker::Operator, None);
                    self.feed(leader, Event::TransferLeader { request, to: Some(SLOW) })?;
                    Ok(Some(Scene::HandingOver))
                }
                None => Ok(None),
            },
            Scene::Leads { .. } if leads != Some(SLOW) => Ok(Some(Scene::Peace)),
            // A new round of heartbeats has just begun.
            Scene::Leads { ticks: before } if ticks > before => match self.is_asked_to_read(SLOW) {
                true => Ok(Some(self.stand_still())),
                false => Ok(Some(Scene::Leads { ticks })),
            },
            Scene::StandsStill if lasts > SECOND => Ok(Some(Scene::Peace)),
            _ => Ok(None),
        }
    }

    fn is_asked_to_read(&self, board: NodeId) -> bool {
        let reads =
            |asked: &Asked| asked.board == board && matches!(asked.op, Some(Op::Get { .. }));
        self.requests.values().any(reads)
    }

    /// Suspends the slow board until just before its next tick, which would begin another round.
    /// Once its heartbeats have arrived, the others are told that its process has ended.
    fn stand_still(&mut self) -> Scene {
        let until = self.now + self.boards[&SLOW].tick() - 3 * MILLI;
        self.board(SLOW).paused_until = until;
        self.report.pauses += 1;
        let arrived = self.knobs.network.delay_max + MILLI;
        for board in self.with_disk().into_iter().filter(|id| *id != SLOW) {
            self.schedule(arrived, Happening::Loses { board, lost: SLOW });
        }
        Scene::StandsStill
    }
}
