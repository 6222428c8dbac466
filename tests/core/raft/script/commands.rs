//! Executes the commands of the Raft golden scripts. The parent module documents each command.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. Each method
//! takes its arguments from `Args`, in order. A `SimNode` is a real Raft node with a simulated disk
//! and store (state machine).

use std::collections::BTreeSet;

use goldenscript::{Command, Context};
use solder_base::types::{Bytes, Membership, NodeId};
use solder_raft::{Envelope, Message, Node, RejectReason};

use super::cluster::ScriptCluster;
use super::format;
use super::parse::{self, MessageFilter, named_id, next_id, remaining_ids};
use crate::raft::scripting::{Args, ScriptResult};
use crate::raft::sim_node::{ALL, Disk, SimNode};

/// The sender of the `TimeoutNow` message with which `elect` starts an election.
const OUTSIDER: NodeId = NodeId(0xff);

impl goldenscript::Runner for ScriptCluster {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> ScriptResult<String> {
        let mut args = Args::new(command);
        self.execute(&command.name, &mut args)?;
        args.reject_rest()?;

        self.poll_all()?;
        Ok(std::mem::take(&mut self.output))
    }
}

impl ScriptCluster {
    fn execute(&mut self, name: &str, args: &mut Args) -> ScriptResult {
        match name {
            // Setup
            "cluster" => self.start_cluster(args)?,
            "node" => self.replace_node(args)?,
            "elect" => self.elect(next_id(args)?)?,
            "set_election_ticks" => {
                self.raft(next_id(args)?)?.set_election_ticks(args.required()?.parse()?);
            }

            // Time and messages
            "tick" => self.tick(args)?,
            "deliver" => self.deliver_matching(args)?,
            "drop" => self.drop_matching(args)?,
            "duplicate" => self.duplicate_matching(args)?,
            "reverse" => self.in_flight.reverse(),
            "stabilize" => self.stabilize()?,
            "inject" => self.in_flight.push(parse::envelope(args)?),

            // Connections
            "partition" => self.partition(args)?,
            "partition_one_way" => {
                self.broken_links.insert((next_id(args)?, next_id(args)?));
            }
            "heal" => self.broken_links.clear(),
            "connected" => self.notify_about_peer(args, Node::peer_connected)?,
            "disconnected" => self.notify_about_peer(args, Node::peer_lost)?,
            "handshake" => self.handshake(args)?,

            // Requests
            "propose" => self.propose(args)?,
            "read" => self.read(args)?,
            "change_members" => self.change_members(args)?,
            "transfer_leader" => self.transfer_leader(args)?,

            // Storage
            "disk" => set_speed(args, &mut self.slow_disks)?,
            "store" => set_speed(args, &mut self.slow_stores)?,
            "sync" => self.sync(next_id(args)?, args.named_or("count", ALL)?)?,
            "apply" => self.apply(next_id(args)?, args.named_or("count", ALL)?)?,
            "disk_space" => self.set_disk_space(args)?,
            "reject_proposals" => {
                self.raft(next_id(args)?)?.set_reject_reason(Some(RejectReason::NoSpace));
            }
            "accept_proposals" => self.raft(next_id(args)?)?.set_reject_reason(None),
            "crash" => self.crash(args)?,
            "restart" => self.restart(args)?,
            "begin_catch_up" => self.node(next_id(args)?)?.begin_catch_up(),
            "finish_catch_up" => self.finish_catch_up(args)?,
            // The sender learns that the catch-up is over, but the receiver has installed nothing.
            "fail_catch_up" => self.raft(next_id(args)?)?.catch_up_ended(next_id(args)?),

            // Inspection
            "status" => self.inspect(args, describe_status)?,
            "log" => self.inspect(args, describe_log)?,
            "members" => self.inspect(args, describe_members)?,
            "needed_despite_full" => self.inspect(args, describe_needed_despite_full)?,

            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }

    fn start_cluster(&mut self, args: &mut Args) -> ScriptResult {
        *self = ScriptCluster::new(parse::options(args)?);

        let members = parse::membership(args)?;
        for id in members.members() {
            self.start_node(id, Disk::new(members.clone()))?;
        }
        Ok(())
    }

    /// Starts a node from the disk state in `args`. Unless it is `empty`, it has the same initial
    /// members as the other nodes.
    fn replace_node(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        let is_empty = args.flag("empty");
        let initial_members = match self.nodes.values().next() {
            Some(other) if !is_empty => other.store.initial_members.clone(),
            _ => Membership::default(),
        };
        self.start_node(id, parse::disk(args, initial_members)?)
    }

    /// Makes the node campaign immediately, as the target of a leader transfer does.
    fn elect(&mut self, id: NodeId) -> ScriptResult {
        let raft = self.raft(id)?;
        let term = raft.term();
        raft.step(Envelope { from: OUTSIDER, to: id, term, message: Message::TimeoutNow });
        self.stabilize()
    }

    fn tick(&mut self, args: &mut Args) -> ScriptResult {
        let ids = remaining_ids(args)?;
        for _ in 0..args.named_or("times", 1)? {
            for &id in &ids {
                self.raft(id)?.tick();
            }
            self.poll_all()?;
        }
        Ok(())
    }

    /// Removes the messages that the filter in `args` selects. There must be at least one.
    fn take_matching(&mut self, args: &mut Args) -> ScriptResult<Vec<Envelope>> {
        let filter = MessageFilter::parse(args)?;
        let in_flight = std::mem::take(&mut self.in_flight);
        let (matching, others): (Vec<_>, Vec<_>) =
            in_flight.into_iter().partition(|envelope| filter.matches(envelope));
        self.in_flight = others;

        if matching.is_empty() {
            return Err("no matching message is in flight".into());
        }
        Ok(matching)
    }

    fn deliver_matching(&mut self, args: &mut Args) -> ScriptResult {
        for envelope in self.take_matching(args)? {
            self.deliver(envelope)?;
        }
        Ok(())
    }

    fn drop_matching(&mut self, args: &mut Args) -> ScriptResult {
        for envelope in self.take_matching(args)? {
            self.print(format::dropped(&envelope));
        }
        Ok(())
    }

    fn duplicate_matching(&mut self, args: &mut Args) -> ScriptResult {
        for envelope in self.take_matching(args)? {
            self.in_flight.extend([envelope.clone(), envelope]);
        }
        Ok(())
    }

    fn partition(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        for peer in remaining_ids(args)? {
            self.broken_links.extend([(id, peer), (peer, id)]);
        }
        Ok(())
    }

    fn notify_about_peer(
        &mut self,
        args: &mut Args,
        notify: fn(&mut Node, NodeId),
    ) -> ScriptResult {
        let peer = named_id(args, "peer")?.ok_or("missing peer")?;
        for id in remaining_ids(args)? {
            notify(self.raft(id)?, peer);
        }
        Ok(())
    }

    /// Simulates a new connection, on which `from` tells `to` what it remembers about `to`. A node
    /// uses that to detect that its own disk has lost synced data.
    fn handshake(&mut self, args: &mut Args) -> ScriptResult {
        let from = next_id(args)?;
        let to = next_id(args)?;
        self.raft(to)?.on_handshake(from, parse::peer_memory(args)?);
        Ok(())
    }

    fn propose(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        let text = args.required()?;
        let size = args.named_or("bytes", text.len())?;
        let data: Vec<u8> = text.bytes().cycle().take(size).collect();

        for _ in 0..args.named_or("times", 1)? {
            let request = self.next_request_id(id);
            self.raft(id)?.propose(request, Bytes::from(data.clone()));
        }
        Ok(())
    }

    fn read(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        for _ in 0..args.named_or("times", 1)? {
            let request = self.next_request_id(id);
            self.raft(id)?.read_index(request);
        }
        Ok(())
    }

    fn change_members(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        let change = parse::membership_change(args)?;
        let request = self.next_request_id(id);
        self.raft(id)?.change_members(request, change, Bytes::new());
        Ok(())
    }

    fn transfer_leader(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        let target = args.optional().map(|text| parse::node_id(&text)).transpose()?;
        if let Err(error) = self.raft(id)?.transfer_leader(target) {
            self.print(format!("Error: {error}"));
        }
        Ok(())
    }

    fn set_disk_space(&mut self, args: &mut Args) -> ScriptResult {
        let id = next_id(args)?;
        let has_space = match args.required()?.as_str() {
            "free" => true,
            "full" => false,
            other => return Err(format!("expected full or free, got {other}").into()),
        };
        self.raft(id)?.set_has_space(has_space);
        Ok(())
    }

    fn crash(&mut self, args: &mut Args) -> ScriptResult {
        for id in remaining_ids(args)? {
            let node = self.nodes.remove(&id).ok_or("the node is not running")?;
            self.crashed.insert(id, node.disk);
        }
        Ok(())
    }

    fn restart(&mut self, args: &mut Args) -> ScriptResult {
        for id in remaining_ids(args)? {
            let disk = match self.nodes.remove(&id) {
                Some(node) => node.disk,
                None => self.crashed.remove(&id).ok_or("unknown node")?,
            };
            self.start_node(id, disk)?;
        }
        Ok(())
    }

    /// Installs a copy of the sender's store on the receiver (Raft's snapshot). `at=INDEX` selects
    /// an earlier state of that store. The sender keeps the log entries that follow the copy.
    fn finish_catch_up(&mut self, args: &mut Args) -> ScriptResult {
        let from = next_id(args)?;
        let to = next_id(args)?;
        let mut store = self.node(from)?.store.clone();
        store.history.truncate(args.named_or("at", ALL)?);

        self.raft(from)?.pin_log_for(to, store.applied().index);
        self.node(to)?.finish_catch_up(store);
        self.raft(from)?.catch_up_ended(to);
        Ok(())
    }

    /// Prints a description of each node in `args`, or of all running nodes.
    fn inspect(&mut self, args: &mut Args, describe: fn(&SimNode) -> String) -> ScriptResult {
        let mut ids = remaining_ids(args)?;
        if ids.is_empty() {
            ids.extend(self.nodes.keys());
        }

        for id in ids {
            let description = describe(self.node(id)?);
            self.print(description);
        }
        Ok(())
    }
}

fn set_speed(args: &mut Args, slow_nodes: &mut BTreeSet<NodeId>) -> ScriptResult {
    let id = next_id(args)?;
    match args.required()?.as_str() {
        "slow" => slow_nodes.insert(id),
        "fast" => slow_nodes.remove(&id),
        other => return Err(format!("expected slow or fast, got {other}").into()),
    };
    Ok(())
}

fn describe_status(node: &SimNode) -> String {
    format::status(&node.raft.status())
}

fn describe_log(node: &SimNode) -> String {
    let entries = format::entries(&node.disk.entries);
    format!("n{} log base={} {entries}", node.raft.id(), node.disk.log_base)
}

fn describe_members(node: &SimNode) -> String {
    format!("n{} {}", node.raft.id(), format::membership(node.raft.membership()))
}

/// Lists the members that get entries despite a nearly full disk, because the quorum needs them.
fn describe_needed_despite_full(node: &SimNode) -> String {
    let members = format::nodes(node.raft.needed_despite_full().iter());
    format!("n{} needed_despite_full={members}", node.raft.id())
}
