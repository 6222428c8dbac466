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

use super::{
    Automation, DeviceName, DeviceState, Form, Gate, KeyPart, Limit, Test, Trigger, WiringError,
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

/// Checks that storing `value` in this key of `output` creates no unstable cycle. Only new links
/// are checked, so a stored rule or limit can still be edited and resumed.
pub(super) fn check(
    devices: &BTreeMap<String, DeviceState>,
    output: &DeviceName,
    part: &KeyPart,
    value: &str,
) -> Result<(), WiringError> {
    let mut added = links_in(output, part, value);
    let mut links = BTreeSet::from_iter(added.clone());

    for (name, state) in devices {
        let Some(device) = DeviceName::parse(name) else { continue };
        let limit = state.limit.iter().map(|limit| (KeyPart::Limit, limit));

        for (stored_part, stored_value) in state.automation_keys().chain(limit) {
            let stored = links_in(&device, &stored_part, stored_value);
            if device == *output && stored_part == *part {
                added.retain(|link| !stored.contains(link));
            } else {
                links.extend(stored);
            }
        }
    }

    added.retain(|link| !link.is_interlock(&links));
    let one_way: Vec<&Link> = links.iter().filter(|link| !link.is_interlock(&links)).collect();
    match added.iter().find_map(|link| find_unstable_cycle(link, &one_way)) {
        Some(cycle) => Err(WiringError::UnstableCycle(cycle)),
        None => Ok(()),
    }
}

/// Returns the links in one key of `output`. A paused rule counts, because it can be resumed.
fn links_in(output: &DeviceName, part: &KeyPart, value: &str) -> Vec<Link> {
    if *part == KeyPart::Limit {
        let Ok(limit) = Limit::parse(value) else { return Vec::new() };
        return condition_links(output, limit.gates);
    }

    let Ok(automation) = Automation::parse(part, value) else { return Vec::new() };
    let mut links = condition_links(output, automation.gates);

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

fn condition_links(output: &DeviceName, gates: Vec<Gate>) -> Vec<Link> {
    let mut links = Vec::new();
    for gate in gates {
        if let Gate { test: Test::Level { device, is_on }, timer: None } = gate {
            let kind = if is_on { LinkKind::WhileOn } else { LinkKind::WhileOff };
            links.push(Link { from: device, to: output.clone(), kind });
        }
    }
    links
}

/// Searches breadth first from the end of `closing` to its start.
fn find_unstable_cycle(closing: &Link, links: &[&Link]) -> Option<Vec<DeviceName>> {
    let mut paths = VecDeque::from([(vec![&closing.to], closing.inverts())]);
    let mut visited = BTreeSet::new();

    while let Some((path, is_inverted)) = paths.pop_front() {
        let end = *path.last()?;
        if *end == closing.from && is_inverted {
            return Some(path.into_iter().chain([&closing.to]).cloned().collect());
        }

        for link in links.iter().filter(|link| link.from == *end && !path.contains(&&link.to)) {
            let is_inverted = is_inverted != link.inverts();
            if visited.insert((&link.to, is_inverted)) {
                let mut longer = path.clone();
                longer.push(&link.to);
                paths.push_back((longer, is_inverted));
            }
        }
    }
    None
}

/// Checks that `output` being on is not enough to make all conditions of its new automation true.
/// A stored latch can still be edited and resumed.
pub(super) fn check_latch(
    devices: &BTreeMap<String, DeviceState>,
    output: &DeviceName,
    part: &KeyPart,
    automation: &Automation,
) -> Result<(), WiringError> {
    let Some(closing) = Follower::new(output, part, automation) else { return Ok(()) };
    let followers = stored_followers(devices);
    if followers.contains(&closing) {
        return Ok(());
    }

    let mut paths = Paths::from([(output, vec![output.clone()])]);
    loop {
        if let Some(cycle) = closing.extend_path(&paths) {
            return Err(WiringError::Latch(cycle));
        }

        let mut still_off = followers.iter().filter(|it| !paths.contains_key(&it.output));
        match still_off.find_map(|it| Some((&it.output, it.extend_path(&paths)?))) {
            Some((device, path)) => paths.insert(device, path),
            None => return Ok(()),
        };
    }
}

/// The devices that one output switches on, each with the chain of devices that leads to it.
type Paths<'a> = BTreeMap<&'a DeviceName, Vec<DeviceName>>;

/// A rule whose only conditions are that other devices are on.
#[derive(PartialEq)]
struct Follower {
    output: DeviceName,
    inputs: Vec<DeviceName>,
}

impl Follower {
    fn new(output: &DeviceName, part: &KeyPart, automation: &Automation) -> Option<Follower> {
        let inputs = automation.to_rule(part)?.gates.into_iter().map(|gate| match gate.test {
            Test::Level { device, is_on: true } => Some(device),
            _ => None,
        });
        Some(Follower { output: output.clone(), inputs: inputs.collect::<Option<_>>()? })
    }

    /// Returns the path to this rule's output, if all of its inputs are on.
    fn extend_path(&self, paths: &Paths) -> Option<Vec<DeviceName>> {
        if !self.inputs.iter().all(|input| paths.contains_key(input)) {
            return None;
        }

        let mut path = paths.get(self.inputs.first()?)?.clone();
        path.push(self.output.clone());
        Some(path)
    }
}

fn stored_followers(devices: &BTreeMap<String, DeviceState>) -> Vec<Follower> {
    let mut followers = Vec::new();
    for (name, state) in devices {
        let Some(output) = DeviceName::parse(name) else { continue };
        for (part, value) in state.automation_keys() {
            if let Ok(automation) = Automation::parse(&part, value) {
                followers.extend(Follower::new(&output, &part, &automation));
            }
        }
    }
    followers
}
