//! Converts the arguments of script commands to Raft's types. The parent module lists the commands.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. For example,
//! `node 2 term=3 log=1-1-3` starts node 2 with three entries of terms 1, 1 and 3. Node ids are
//! hexadecimal, and the items of a list are separated by dashes.

use solder_base::types::{
    Bugs, EntryId, HardState, Index, Membership, MembershipChange, NodeId, ProcessStart, Term,
};
use solder_raft::{Envelope, Message, Options, PeerMemory};
use test_support::bugs::STORE_BUGS;

use super::format;
use crate::raft::scripting::{Args, ScriptResult};
use crate::raft::sim_node::{Disk, empty_entry};

/// The default for size limits. No script reaches it.
const UNLIMITED_BYTES: u64 = 1 << 20;

pub(super) fn node_id(text: &str) -> ScriptResult<NodeId> {
    Ok(NodeId(u64::from_str_radix(text, 16)?))
}

pub(super) fn next_id(args: &mut Args) -> ScriptResult<NodeId> {
    node_id(&args.required()?)
}

pub(super) fn remaining_ids(args: &mut Args) -> ScriptResult<Vec<NodeId>> {
    args.rest().iter().map(|text| node_id(text)).collect()
}

pub(super) fn named_id(args: &mut Args, key: &str) -> ScriptResult<Option<NodeId>> {
    args.named(key).map(|text| node_id(&text)).transpose()
}

/// Parses `INDEX@TERM`.
fn entry_id(text: &str) -> ScriptResult<EntryId> {
    let (index, term) = text.split_once('@').ok_or("expected an entry such as 7@3")?;
    Ok(EntryId::new(term.parse()?, index.parse()?))
}

/// Parses the options of `cluster`. The caller sets the node id.
pub(super) fn options(args: &mut Args) -> ScriptResult<Options> {
    let bugs = match args.named("bug") {
        Some(name) => {
            let bug = STORE_BUGS.into_iter().find(|bug| format!("{bug:?}") == name);
            Bugs::only(bug.ok_or("unknown bug")?)
        }
        None => Bugs::default(),
    };

    Ok(Options {
        id: NodeId(0),
        election_ticks: args.named_or("election_ticks", 10)?,
        heartbeat_ticks: 1,
        power_cut_ticks: 600,
        append_bytes_max: args.named_or("append_bytes", UNLIMITED_BYTES)?,
        window_bytes: args.named_or("window_bytes", UNLIMITED_BYTES)?,
        uncommitted_bytes_max: args.named_or("uncommitted_bytes", UNLIMITED_BYTES)?,
        tail_bytes_max: args.named_or("tail_bytes", UNLIMITED_BYTES)?,
        lag_bytes_max: args.named_or("lag_bytes", 0)?,
        apply_bytes_max: args.named_or("apply_bytes", UNLIMITED_BYTES)?,
        reads_max: args.named_or("reads", 100)?,
        // In a large cluster, members relay entries to learners. Scripts cannot change these three
        // settings for that.
        relay_fanout: 2,
        relay_check_ticks: 40,
        relay_busy_entries: 2,
        auto_repair: true,
        bugs,
    })
}

/// Parses the voters and learners of `cluster`.
pub(super) fn membership(args: &mut Args) -> ScriptResult<Membership> {
    let mut members = Membership::from_voters(remaining_ids(args)?);
    for learner in args.named_list("learners") {
        members.learners.insert(node_id(&learner)?);
    }
    Ok(members)
}

/// Parses the state that `node` puts on disk.
pub(super) fn disk(args: &mut Args, initial_members: Membership) -> ScriptResult<Disk> {
    let mut disk = Disk::new(initial_members);
    for (index, term) in (1..).zip(args.named_list("log")) {
        disk.entries.push(empty_entry(EntryId::new(term.parse()?, index)));
    }

    let last_term = disk.entries.last().map_or(0, |entry| entry.term().0);
    let term = Term(args.named_or("term", last_term)?);
    disk.hard_state = HardState { term, vote: named_id(args, "vote")? };

    // A node stores a mark at each process start. Its peers remember the latest one, which lets the
    // node detect that its disk has gone back to an older state.
    for mark in args.named_list("starts") {
        disk.starts.record_start(mark.parse()?);
    }

    let applied: usize = args.named_or("applied", 0)?;
    disk.store.history = disk.entries[..applied].to_vec();
    Ok(disk)
}

/// Parses the contents of `handshake`: what the sender remembers about the receiver. That is its
/// latest process start, and the index that it acknowledged in `term`. `last` and `candidacy`
/// describe the sender: the end of its log, and the last term in which it campaigned.
pub(super) fn peer_memory(args: &mut Args) -> ScriptResult<PeerMemory> {
    let start = match args.named_list("start").as_slice() {
        [] => ProcessStart::default(),
        [number, mark] => ProcessStart { number: number.parse()?, mark: mark.parse()? },
        _ => return Err("expected start=NUMBER-MARK".into()),
    };
    let last = match args.named("last") {
        Some(text) => entry_id(&text)?,
        None => EntryId::default(),
    };

    Ok(PeerMemory {
        start,
        last,
        term: Term(args.named_or("term", 0)?),
        index: Index(args.named_or("index", 0)?),
        // The flag says that the entry at `index` is from `term`, and not from an earlier term.
        is_entry_of_term: args.flag("entry_of_term"),
        last_candidacy: Term(args.named_or("candidacy", 0)?),
        ..PeerMemory::NONE
    })
}

pub(super) fn membership_change(args: &mut Args) -> ScriptResult<MembershipChange> {
    let kind = args.required()?;
    let member = next_id(args)?;
    match kind.as_str() {
        "add_voter" => Ok(MembershipChange::AddVoter(member)),
        "add_learner" => Ok(MembershipChange::AddLearner(member)),
        "promote" => Ok(MembershipChange::Promote(member)),
        "demote" => Ok(MembershipChange::Demote(member)),
        "remove" => Ok(MembershipChange::Remove(member)),
        _ => Err(format!("unknown membership change {kind}").into()),
    }
}

/// Parses the arguments of `inject`.
pub(super) fn envelope(args: &mut Args) -> ScriptResult<Envelope> {
    Ok(Envelope {
        from: next_id(args)?,
        to: next_id(args)?,
        term: Term(args.named("term").ok_or("missing term")?.parse()?),
        message: message(args)?,
    })
}

/// Parses the name of an injected message, and the arguments that follow it.
fn message(args: &mut Args) -> ScriptResult<Message> {
    let message = match args.required()?.as_str() {
        "append" => {
            let prev = entry_id(&args.required()?)?;
            let mut entries = Vec::new();
            for id in args.rest() {
                entries.push(empty_entry(entry_id(&id)?));
            }
            Message::Append { prev, entries, commit: Index(args.named_or("commit", 0)?) }
        }
        "append_accepted" => Message::AppendAccepted { matched: Index(args.required()?.parse()?) },
        "heartbeat" => Message::Heartbeat { commit: Index(args.named_or("commit", 0)?), round: 1 },
        "vote_request" => {
            Message::VoteRequest { pre: false, last: entry_id(&args.required()?)?, transfer: false }
        }
        "timeout_now" => Message::TimeoutNow,
        kind => return Err(format!("unknown message {kind}").into()),
    };
    Ok(message)
}

/// Selects messages for `deliver`, `drop` and `duplicate`.
pub(super) struct MessageFilter {
    from: Option<NodeId>,
    to: Option<NodeId>,
    kind: Option<String>,
}

impl MessageFilter {
    pub(super) fn parse(args: &mut Args) -> ScriptResult<MessageFilter> {
        Ok(MessageFilter {
            from: named_id(args, "from")?,
            to: named_id(args, "to")?,
            kind: args.named("kind"),
        })
    }

    pub(super) fn matches(&self, envelope: &Envelope) -> bool {
        self.from.is_none_or(|from| from == envelope.from)
            && self.to.is_none_or(|to| to == envelope.to)
            && self.kind.as_ref().is_none_or(|kind| kind == format::kind(&envelope.message))
    }
}
