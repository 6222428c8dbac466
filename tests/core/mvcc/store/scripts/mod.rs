//! Runs the golden scripts in `tests/core/scripts/store`.
//!
//! A script is a series of blocks: some commands, a `---` line, and their expected output. To
//! record new output, run the test with `UPDATE_GOLDENFILES=1` and review the diff.
//!
//! Commands run on store `a`, unless a prefix names another store, as in `b: status`. Stores are
//! created on first use. A command that starts with `!` must fail.
//!
//! # Commands
//!
//! Writes append an entry to the store's log, and apply it:
//!
//! ```text
//! put KEY [VALUE] [lease=ID] [prev_kv] [ignore_value] [ignore_lease]
//! delete KEY [END] [prev_kv]
//!     Deletes a key, or the range KEY..END. An END of \0 means no upper bound.
//! txn ["if TARGET KEY OPERATOR VALUE"]... ["then OP"]... ["else OP"]...
//!     TARGET is version, create, mod, lease or value. OPERATOR is =, !=, < or >.
//!     OP is a put, delete or range command.
//! compact REVISION
//! lease_grant ID TTL
//! lease_revoke ID [only_in=TERM]
//! lease_checkpoint ID REMAINING_SECONDS
//! alarm nospace|corrupt [off]
//! ```
//!
//! Reads:
//!
//! ```text
//! range KEY [END] [rev=N] [limit=N] [keys_only] [count_only] [slice=ROWS]
//!       [order=ascend|descend] [target=version|create|mod|value]
//!       [min_mod=N] [max_mod=N] [min_create=N] [max_create=N]
//!     Lists keys. With slice=, the store returns them in slices of at most ROWS rows.
//! history REVISION [KEY [END]] [slice=ROWS]
//!     Lists the changes from REVISION on, as a watch would.
//! lease ID           Shows a lease and its keys.
//! hash [REVISION]    Shows the hash of the history, which is equal on all members.
//! status             Shows the last applied entry, the last flushed entry, and the revisions.
//! dump               Counts the rows in the database, and lists all records, even compacted ones.
//! ```
//!
//! Background work and faults:
//!
//! ```text
//! flush [durable=INDEX]
//!     Runs one flush job, which writes pending changes and deletes compacted records (GC).
//!     durable= is the last entry that the WAL has synced. By default it has synced all.
//! crash                      Reopens the store, which loses pending changes and pins.
//! replay                     Applies the entries of a's log that this store lacks.
//! replay_until_pause         Like replay, but stops if an entry pauses.
//! set_pending_limit BYTES    Reopens the store with this limit on pending changes. A command
//!                            that exceeds the limit pauses, and is then partly applied.
//! resume                     Applies the next part of the paused command.
//! disk_full, disk_free       Makes writes to the database fail, or succeed again.
//! pin REVISION, unpin        Stops GC at a revision, as a slow reader does, or releases all pins.
//! ```
//!
//! A transfer copies store `a` to store `b`, which is too far behind to catch up from the log:
//!
//! ```text
//! transfer_begin            Starts or resumes a transfer. Shows sender_gc, before which a may have
//!                           deleted tombstones, and the cursor, up to which b has the records.
//! transfer_slice [BYTES]    Sends the next records.
//! transfer_finish           Sends the rest of the state, such as leases and the applied index.
//! ```
//!
//! # Output
//!
//! `4@1` is the log entry with index 4 in term 1. `5.2` is a position in history: the third change
//! of revision 5. `5.end` is the position after all changes of revision 5. A record is shown as
//! `POSITION KEY = VALUE` with its metadata, or as `POSITION KEY deleted` if it is a tombstone.

mod arguments;
mod node;
mod output;

use std::collections::BTreeMap;
use std::fs;

use goldenscript::Context;
use solder_base::types::KeyRev;
use solder_mvcc::store::{Store, TransferId};
use test_support::repo_path;

use self::arguments::Arguments;
use self::node::ScriptNode;

type ScriptResult<T = String> = Result<T, Box<dyn std::error::Error>>;

const TRANSFER: TransferId = TransferId(1);

#[test]
fn scripts() {
    let files = fs::read_dir(repo_path("tests/core/scripts/store")).unwrap();
    let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty());

    for path in paths {
        // If the test fails, the last of these lines names the script.
        println!("running {}", path.display());
        goldenscript::run(&mut StoreRunner::default(), &path).unwrap();
    }
}

#[derive(Default)]
struct StoreRunner {
    nodes: BTreeMap<String, ScriptNode>,
    /// The position up to which `b` has received the transfer.
    transfer_cursor: KeyRev,
}

impl goldenscript::Runner for StoreRunner {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &goldenscript::Command, context: &Context) -> ScriptResult {
        let node_name = context.prefix.as_deref().unwrap_or("a");
        let mut args = Arguments::new(&command.args)?;

        let output = match command.name.as_str() {
            "replay" => {
                let log = self.node("a").log.clone();
                self.node(node_name).replay(&log)?
            }
            "replay_until_pause" => {
                let log = self.node("a").log.clone();
                self.node(node_name).replay_until_pause(&log)?
            }
            "transfer_begin" => self.transfer_begin()?,
            "transfer_slice" => self.transfer_slice(args.optional()?.unwrap_or(1 << 20))?,
            "transfer_finish" => self.transfer_finish()?,
            name => self.node(node_name).run(name, &mut args)?,
        };

        args.reject_rest()?;
        Ok(output)
    }
}

impl StoreRunner {
    fn node(&mut self, name: &str) -> &mut ScriptNode {
        self.nodes.entry(name.to_owned()).or_insert_with(ScriptNode::new)
    }

    fn sender(&mut self) -> &mut Store {
        &mut self.node("a").fixture.store
    }

    fn receiver(&mut self) -> &mut Store {
        &mut self.node("b").fixture.store
    }

    fn transfer_begin(&mut self) -> ScriptResult {
        let base = self.sender().pin_transfer(TRANSFER).ok_or("GC is running")?;
        let cursor = self.receiver().receive_begin(base)?;
        self.move_cursor(cursor);

        let cursor = output::position(cursor);
        Ok(format!("transfer_begin sender_gc={} cursor={cursor}\n", base.reach))
    }

    fn transfer_slice(&mut self, bytes_max: u64) -> ScriptResult {
        let cursor = self.transfer_cursor;
        let slice = self.sender().transfer_slice(cursor, bytes_max)?;
        let cursor = self.receiver().receive_slice(&slice)?;
        self.move_cursor(cursor);

        let done = if slice.done { " done" } else { "" };
        Ok(format!("{}cursor={}{done}\n", output::records(&slice.records), slice.next))
    }

    fn transfer_finish(&mut self) -> ScriptResult {
        let tail = self.sender().transfer_tail()?;
        let result = self.receiver().receive_finish(&tail)?;
        self.sender().unpin_transfer(TRANSFER);

        Ok(format!("transfer_finish result={result:?}\n{}", output::status(self.receiver())))
    }

    /// Reports the receiver's progress to the sender, whose GC may then advance up to `cursor`.
    fn move_cursor(&mut self, cursor: KeyRev) {
        self.sender().move_transfer(TRANSFER, cursor);
        self.transfer_cursor = cursor;
    }
}
