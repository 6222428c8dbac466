//! Finds a cycle through conditions in which an output would undo its own change, or stay on.
//!
//! Suppose that a fan follows a heater, and the heater has the limit `while fan off`. The heater
//! starts the fan, which stops the heater, which stops the fan, and so on.
//!
//! A *link* passes the level of one device to an output: a follow wire, or an on/off condition of a
//! rule or a limit. `invert` and `while ... off` invert the level. A cycle is *unstable* if an odd
//! number of its links invert. These cycles are useful, and are allowed:
//!
//! - An even number of links invert, so the cycle settles.
//! - Outputs that each need the other to be off form an interlock, however many such pairs there
//!   are.
//! - A toggle, set or hold wire remembers a press, so it can lock out its own input.
//! - A condition with `for` or `within` sets the pace of its cycle.
//!
//! In a *latch*, outputs keep each other on, and no other condition can end that.
//!
//! `wiring` rejects cycles that consist only of wires. A cycle that is already stored, or that a
//! client writes directly to the keys, runs under the rate limit for switching.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::cycles::{Cycles, DeviceGraph};
use super::{
    Automation, DeviceName, DeviceState, Form, KeyPart, Limit, RuleCondition, Test, Trigger,
    WiringError,
};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Link {
    from: DeviceName,
    to: DeviceName,
    kind: LinkKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LinkKind {
    Follow,
    FollowInverted,
    WhileOn,
    WhileOff,
}

impl Link {
    fn inverts(&self) -> bool {
        matches!(self.kind, LinkKind::FollowInverted | LinkKind::WhileOff)
    }

    fn is_interlock(&self, links: &BTreeSet<Link>) -> bool {
        let reverse = Link { from: self.to.clone(), to: self.from.clone(), kind: self.kind };
        self.kind == LinkKind::WhileOff && links.contains(&reverse)
    }
}

/// How the devices will switch each other after some edits. One index serves the checks of all
/// those edits, so that no check has to read every rule.
pub struct FeedbackIndex {
    pub(super) wire_cycles: Cycles,
    /// The links in unstable cycles, by their start. Interlocks do not count.
    links: BTreeMap<DeviceName, Vec<Link>>,
    /// The followers that may be part of a latch, under each of their inputs.
    followers: BTreeMap<DeviceName, Vec<Follower>>,
}

/// A new value for one key of an output.
type Edit<'a> = (&'a DeviceName, &'a KeyPart, &'a str);

impl FeedbackIndex {
    /// `edited` already has all new values.
    pub fn new(edited: &BTreeMap<String, DeviceState>) -> FeedbackIndex {
        FeedbackIndex::with_edit(edited, None)
    }

    pub(super) fn with_edit(
        devices: &BTreeMap<String, DeviceState>,
        edit: Option<Edit<'_>>,
    ) -> FeedbackIndex {
        let mut wires = DeviceGraph::default();
        let mut links = BTreeSet::new();
        let mut followers = Vec::new();
        let mut add = |(output, part, value): Edit<'_>| {
            if let Some(input) = part.input() {
                wires.add(input, output);
            }
            links.extend(links_in(output, part, value));
            followers.extend(Follower::parse(output, part, value));
        };

        let edited_key = edit.map(|(output, part, _)| (output, part));
        for (name, state) in devices {
            let Some(output) = DeviceName::parse(name) else { continue };
            let limit = state.limit.iter().map(|limit| (KeyPart::Limit, limit));
            for (part, value) in state.automation_keys().chain(limit) {
                if edited_key != Some((&output, &part)) {
                    add((&output, &part, value));
                }
            }
        }
        if let Some(edit) = edit {
            add(edit);
        }

        FeedbackIndex {
            wire_cycles: wires.cycles(),
            links: index_links(&links),
            followers: index_followers(&followers),
        }
    }

    /// Checks that one of the edits creates neither an unstable cycle nor a latch. `before` is its
    /// output without that edit. Only what is new counts, so a stored cycle can still be edited and
    /// resumed.
    pub(super) fn check(&self, before: &DeviceState, edit: Edit<'_>) -> Result<(), WiringError> {
        let (output, part, value) = edit;
        let stored = before.key(part).map(|old| links_in(output, part, old)).unwrap_or_default();
        for link in links_in(output, part, value) {
            if !stored.contains(&link)
                && let Some(cycle) = self.find_unstable_cycle(&link)
            {
                return Err(WiringError::UnstableCycle(cycle));
            }
        }

        let Some(closing) = Follower::parse(output, part, value) else { return Ok(()) };
        let Some(latch) = self.find_latch(&closing) else { return Ok(()) };
        let mut stored =
            before.automation_keys().filter_map(|(part, old)| Follower::parse(output, &part, old));
        if stored.any(|follower| follower == closing) {
            Ok(())
        } else {
            Err(WiringError::Latch(latch))
        }
    }

    /// Searches breadth first from the end of `closing` to its start.
    fn find_unstable_cycle(&self, closing: &Link) -> Option<Vec<DeviceName>> {
        if !self.links.get(&closing.from)?.contains(closing) {
            return None;
        }

        let mut paths = VecDeque::from([(vec![&closing.to], closing.inverts())]);
        let mut visited = BTreeSet::new();
        while let Some((path, is_inverted)) = paths.pop_front() {
            let end = *path.last()?;
            if *end == closing.from && is_inverted {
                return Some(path.into_iter().chain([&closing.to]).cloned().collect());
            }

            for link in self.links.get(end).into_iter().flatten() {
                let is_inverted = is_inverted != link.inverts();
                let is_in_path = link.to == closing.to
                    || (visited.contains(&(&link.to, !is_inverted)) && path.contains(&&link.to));
                if !is_in_path && visited.insert((&link.to, is_inverted)) {
                    let mut longer = path.clone();
                    longer.push(&link.to);
                    paths.push_back((longer, is_inverted));
                }
            }
        }
        None
    }

    /// Returns a cycle if the output of `closing` being on is enough to switch on all its inputs.
    fn find_latch(&self, closing: &Follower) -> Option<Vec<DeviceName>> {
        let mut paths = Paths::from([(&closing.output, vec![&closing.output])]);
        let mut switched_on = VecDeque::from([&closing.output]);

        while let Some(device) = switched_on.pop_front() {
            if let Some(cycle) = closing.extend_path(&paths) {
                return Some(cycle.into_iter().cloned().collect());
            }

            for follower in self.followers.get(device).into_iter().flatten() {
                if !paths.contains_key(&follower.output)
                    && let Some(path) = follower.extend_path(&paths)
                {
                    paths.insert(&follower.output, path);
                    switched_on.push_back(&follower.output);
                }
            }
        }
        None
    }
}

fn index_links(links: &BTreeSet<Link>) -> BTreeMap<DeviceName, Vec<Link>> {
    let one_way: Vec<&Link> = links.iter().filter(|link| !link.is_interlock(links)).collect();
    let mut graph = DeviceGraph::default();
    for link in &one_way {
        graph.add_signed(&link.from, &link.to, link.inverts());
    }
    let cycles = graph.cycles();

    let mut index = BTreeMap::<_, Vec<_>>::new();
    for link in one_way {
        if cycles.connect(&link.from, &link.to) && cycles.invert(&link.to) {
            index.entry(link.from.clone()).or_default().push(link.clone());
        }
    }
    index
}

fn index_followers(followers: &[Follower]) -> BTreeMap<DeviceName, Vec<Follower>> {
    let mut graph = DeviceGraph::default();
    for follower in followers {
        for input in &follower.inputs {
            graph.add(input, &follower.output);
        }
    }
    let cycles = graph.cycles();

    let mut index = BTreeMap::<_, Vec<_>>::new();
    for follower in followers {
        if follower.inputs.iter().all(|input| cycles.connect(input, &follower.output)) {
            for input in &follower.inputs {
                index.entry(input.clone()).or_default().push(follower.clone());
            }
        }
    }
    index
}

/// Returns the links in one key of `output`. A paused rule counts, because it can be resumed.
fn links_in(output: &DeviceName, part: &KeyPart, value: &str) -> Vec<Link> {
    if *part == KeyPart::Limit {
        let Ok(limit) = Limit::parse(value) else { return Vec::new() };
        return condition_links(output, limit.conditions);
    }

    let Ok(automation) = Automation::parse(part, value) else { return Vec::new() };
    let mut links = condition_links(output, automation.conditions);

    match (automation.form, part.input()) {
        // Its conditions only select the presses that count, and never switch the output.
        (Form::Wire(wire), _) if wire.trigger.is_command() => links.clear(),
        (Form::Wire(wire), Some(input)) if wire.trigger == Trigger::Follow => {
            let kind = if wire.inverts { LinkKind::FollowInverted } else { LinkKind::Follow };
            links.push(Link { from: input.clone(), to: output.clone(), kind });
        }
        _ => {}
    }
    links
}

fn condition_links(output: &DeviceName, conditions: Vec<RuleCondition>) -> Vec<Link> {
    let mut links = Vec::new();
    for condition in conditions {
        if let RuleCondition { test: Test::Level { device, is_on }, timer: None } = condition {
            let kind = if is_on { LinkKind::WhileOn } else { LinkKind::WhileOff };
            links.push(Link { from: device, to: output.clone(), kind });
        }
    }
    links
}

/// The devices that one output switches on, each with the chain of devices that leads to it.
type Paths<'a> = BTreeMap<&'a DeviceName, Vec<&'a DeviceName>>;

/// A rule whose only conditions are that other devices are on.
#[derive(Clone, PartialEq)]
struct Follower {
    output: DeviceName,
    inputs: Vec<DeviceName>,
}

impl Follower {
    fn parse(output: &DeviceName, part: &KeyPart, value: &str) -> Option<Follower> {
        if !part.is_automation() {
            return None;
        }

        let automation = Automation::parse(part, value).ok()?;
        let inputs = automation.to_rule(part)?.conditions.into_iter().map(|condition| {
            match condition.test {
                Test::Level { device, is_on: true } => Some(device),
                _ => None,
            }
        });
        Some(Follower { output: output.clone(), inputs: inputs.collect::<Option<_>>()? })
    }

    /// Returns the path to this rule's output, if all of its inputs are on.
    fn extend_path<'a>(&'a self, paths: &Paths<'a>) -> Option<Vec<&'a DeviceName>> {
        if !self.inputs.iter().all(|input| paths.contains_key(input)) {
            return None;
        }

        let mut path = paths.get(self.inputs.first()?)?.clone();
        path.push(&self.output);
        Some(path)
    }
}
