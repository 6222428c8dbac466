//! Runs the golden scripts in `tests/core/scripts/raft` against real Raft nodes.
//!
//! A script is a series of blocks: commands, then `---`, then their expected output. Parentheses
//! around a command hide its output. `UPDATE_GOLDENFILES=1` records the output.
//!
//! Nothing happens unless a command causes it: time passes only with `tick`, and messages stay in
//! flight until they are delivered. Writes are synced and entries are applied immediately, unless
//! the script slows down the disk or the store.
//!
//! Each start of a node has a sequence number and a *mark*, which is a random number on a real
//! node. If a peer remembers a start that the node's own list lacks, the node's disk was rolled
//! back to an older state.
//!
//! # Output
//!
//! | Example | Meaning |
//! |---|---|
//! | `7@3` | The log entry with index 7 and term 3 |
//! | `n1@3` | Node 1 in term 3 |
//! | `2/5` | The id of a request: the script's fifth, made on n2 |
//! | `n1@3 → n2 Append prev=6@2 [7@3..9@3] commit=6` | A message is delivered. `⇥` marks a dropped one |
//! | `n2@3 follower(n1)` | The node's term, role or leader has changed |
//! | `n2 writes #4 [7@3]`, `n2 synced #4` | A slow disk starts and finishes the node's fourth write |
//! | `n1 serves read 1/5 at index 7` | The read may be answered once the store has applied index 7 |
//! | `n1 requests catch-up of n3` | n3 needs a copy of the leader's store (a snapshot) |
//! | `n1@3 leader first=5 last=9@3 durable=8 …` | `status`: the log in memory, and how far it is synced |
//! | `n3 reports RolledBack {…}` | A `Notice`. Here, n3 has detected a rollback: its disk lost synced data |
//! | `  n2 Replicate matched=8 next=10` | `status`: the leader's view of a peer |
//!
//! # Commands
//!
//! Node ids are hexadecimal. A list is written as `1-2-3`.
//!
//! ```text
//! Setup
//!   cluster VOTER... [learners=IDS] [election_ticks=10] [bug=NAME] [LIMIT=N]...
//!       Starts a new cluster, optionally with a deliberate bug. The limits are append_bytes,
//!       window_bytes, uncommitted_bytes, tail_bytes, lag_bytes, apply_bytes and reads. Each sets
//!       the field of that name in `Options`.
//!   node ID [term=N] [vote=ID] [log=TERMS] [applied=N] [starts=MARKS] [empty]
//!       Adds or replaces a node, with this state on disk. `log` lists the term of each entry.
//!       `starts` lists the mark that the node stored at each of its starts. An `empty` node does
//!       not know the cluster's members.
//!   elect ID                     Makes the node campaign as in a leader transfer, and stabilizes.
//!   set_election_ticks ID N      Changes the node's election timeout.
//!
//! Time and messages
//!   tick ID... [times=N]         Advances the nodes' clocks.
//!   deliver [FILTER]             Delivers the messages in flight, but not the responses to them.
//!   drop [FILTER]                Drops them.
//!   duplicate [FILTER]           Duplicates them. FILTER is [from=ID] [to=ID] [kind=NAME].
//!   reverse                      Reverses their order.
//!   stabilize                    Delivers messages until none is in flight.
//!   inject FROM TO MESSAGE term=N
//!       Puts a message in flight. MESSAGE is one of: append PREV ENTRY... [commit=N],
//!       append_accepted INDEX, heartbeat [commit=N], vote_request LAST, timeout_now.
//!
//! Connections
//!   partition ID PEER...         Drops all messages between the node and these peers.
//!   partition_one_way FROM TO    Drops all messages in one direction.
//!   heal                         Ends all partitions.
//!   connected ID... peer=ID      Tells the nodes that the peer has connected.
//!   disconnected ID... peer=ID   Tells the nodes that the peer's connection was closed.
//!   handshake FROM TO [start=NUMBER-MARK] [term=N] [index=N] [entry_of_term] [last=ENTRY]
//!             [candidacy=N]
//!       FROM tells TO what it remembers about TO: its latest start, and that it acknowledged
//!       `index` in `term`. `last` is the end of FROM's own log, and `candidacy` is the last term
//!       in which FROM campaigned. See `PeerMemory`.
//!
//! Requests
//!   propose ID TEXT [bytes=N] [times=N]
//!   read ID [times=N]
//!   change_members ID add_voter|add_learner|promote|demote|remove MEMBER
//!   transfer_leader ID [TARGET]
//!
//! Storage
//!   disk ID slow|fast            A slow disk syncs only on `sync ID [count=N]`.
//!   store ID slow|fast           A slow store applies entries only on `apply ID [count=N]`.
//!   disk_space ID full|free      Tells the node whether its disk is nearly full.
//!   reject_proposals ID          Makes the node reject proposals for lack of space.
//!   accept_proposals ID          Undoes `reject_proposals`.
//!   crash ID...                  Stops the nodes. They lose all writes that are not synced.
//!   restart ID...                Starts the nodes from their disks, after a crash if they run.
//!   begin_catch_up TO            The node starts to receive a copy of the leader's store.
//!   finish_catch_up FROM TO [at=INDEX]
//!   fail_catch_up FROM TO
//!
//! Inspection (of all running nodes by default)
//!   status [ID...]               Prints the role, the indexes, and the leader's view of its peers.
//!   log [ID...]                  Prints the log on disk.
//!   members [ID...]              Prints the membership that is in effect.
//!   needed_despite_full [ID...]  Prints the members that must store entries on a full disk.
//! ```

mod cluster;
mod commands;
mod format;
mod parse;

use self::cluster::ScriptCluster;
use super::scripting::run_scripts;

#[test]
fn scripts() {
    run_scripts::<ScriptCluster>("tests/core/scripts/raft");
}
