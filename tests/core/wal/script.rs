//! Runs the golden scripts in `tests/core/scripts/wal` against a real write-ahead log (WAL)
//! on a simulated disk.
//!
//! A script is a series of blocks: commands, then `---`, then their expected output. A command that
//! starts with `!` must fail. `UPDATE_GOLDENFILES=1` records the output.
//!
//! Each WAL file holds one *segment*: two copies of a header, at offsets 0 and 4096, and then
//! *batches* from offset 8192. A batch is the group of records that one sync covers. It has a
//! 40-byte header, and is padded to whole blocks of 4096 bytes. A *spare* is a file that is ready
//! to hold the next segment.
//!
//! # Output
//!
//! | Example | Meaning |
//! |---|---|
//! | `7@3` | The log entry with index 7 and term 3 |
//! | `opened term=2 vote=3 start=4@1` | The recovered vote. The recovered entries follow 4@1 |
//! | `entry term=1 index=2 id=1/2 put …` | An entry, as `solder wal dump` prints it |
//! | `wrote 12288 bytes (writes=2)` | What reached the disk. A new segment's header is an extra write |
//! | `segments live=2 spare=1 available_bytes=8192` | The files, and the free space in them |
//!
//! # Commands
//!
//! ```text
//! The WAL
//!   segment_size blocks=N        Sets the segment size for `open`, with headers. The default is 6.
//!   open [applied=INDEX] [catching_up]
//!       Opens or creates the WAL, and prints what it recovered. The store has the entries up to
//!       `applied`. With `catching_up`, the store is being copied from a peer.
//!   write RECORD...              Writes the records, without a sync. A RECORD is one of:
//!       2@1=TEXT                     An entry that puts TEXT. `x500` stands for 500 bytes of text,
//!                                    and no text gives an empty entry.
//!       add_voter=3@1/NODE           An entry that adds a voter.
//!       hard_state=TERM/VOTE         The current term and vote.
//!       committed=2@1                A commit mark, which says that this entry is committed.
//!       log_start=50@4               Discards all entries. The log continues after this entry.
//!   sync                         Makes the written records durable.
//!   write_unsynced_mark ENTRY    Writes a commit mark without a sync, as version 0.1 did.
//!   release applied=INDEX        Reports that the store has these entries, and prints the segments.
//!   ensure_spare                 Allocates or deletes spares as needed, and prints the segments.
//!   segments                     Prints the segments.
//!
//! Faults
//!   kill                         Ends the process. The kernel keeps the unsynced writes.
//!   crash [seed=N]               Cuts the power. The seed decides what happens to unsynced writes.
//!   limit_disk segments=N        Makes the disk too small for more segments.
//!   fail_syncs                   Makes all syncs fail.
//!   heal_disk                    Undoes `limit_disk` and `fail_syncs`.
//!   corrupt file=N offset=N [bytes=1]
//!                                Inverts bytes in `wal/0N.seg`. Doing it twice restores them.
//!   truncate file=N length=N     Shortens `wal/0N.seg`.
//!
//! The `solder wal` tools
//!   dump                         Prints all segments, batches and records.
//!   verify                       Prints a summary.
//!   discarded [applied=INDEX]    Prints the entries that the damage has lost.
//! ```

use std::fmt::Write as _;

use fastrand::Rng;
use goldenscript::{Command, Context, Runner};
use solder_base::types::{
    self, Bytes, Entry, EntryId, HardState, Index, MembershipChange, NodeId, Payload, ProposalId,
    PutRequest,
};
use solder_wal::{
    DiscardedEntries, Inspector, Options, Record, Recovered, Slot, StoreCheckpoint, Wal, WalItem,
    WalSummary,
};
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{MEMBER, hard_state, members, options};

use crate::raft::scripting::{Args, ScriptResult, run_scripts};

#[test]
fn scripts() {
    run_scripts::<WalRunner>("tests/core/scripts/wal");
}

struct WalRunner {
    disk: SimDisk,
    /// `None` while no process has the WAL open.
    wal: Option<Wal<SimDisk>>,
    options: Options,
    /// Gives each `open` a different random seed.
    open_count: u64,
    /// The output of the current command.
    output: String,
}

impl Default for WalRunner {
    fn default() -> WalRunner {
        WalRunner {
            disk: SimDisk::new(),
            wal: None,
            options: options(6),
            open_count: 0,
            output: String::new(),
        }
    }
}

impl Runner for WalRunner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> ScriptResult<String> {
        let mut args = Args::new(command);
        self.execute(&command.name, &mut args)?;
        args.reject_rest()?;
        Ok(std::mem::take(&mut self.output))
    }
}

impl WalRunner {
    fn execute(&mut self, name: &str, args: &mut Args) -> ScriptResult {
        match name {
            // The WAL
            "segment_size" => self.options = options(required(args, "blocks")?.parse()?),
            "open" => self.open(args)?,
            "write" => self.write(args)?,
            "sync" => self.wal()?.sync()?,
            "write_unsynced_mark" => {
                let committed = parse_entry_id(&args.required()?)?;
                self.wal()?.write_unsynced_mark(committed)?;
            }
            "release" => {
                let applied = Index(required(args, "applied")?.parse()?);
                self.wal()?.release(applied);
                self.print_segments()?;
            }
            "ensure_spare" => {
                self.wal()?.ensure_spare()?;
                self.print_segments()?;
            }
            "segments" => self.print_segments()?,

            // Faults
            "kill" => self.wal = None,
            "crash" => {
                self.wal = None;
                self.disk.crash(&mut Rng::with_seed(args.named_or("seed", 0)?));
            }
            "limit_disk" => self.limit_disk(args)?,
            "fail_syncs" => self.disk.set_faults(Faults { sync_fails: true, ..Faults::default() }),
            "heal_disk" => self.disk.set_faults(Faults::default()),
            "corrupt" => self.corrupt(args)?,
            "truncate" => self.truncate(args)?,

            // The `solder wal` tools
            "dump" => self.dump()?,
            "verify" => self.output = self.inspect(&mut |_| {})?.to_string(),
            "discarded" => self.discarded(args)?,

            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }

    fn wal(&mut self) -> ScriptResult<&mut Wal<SimDisk>> {
        Ok(self.wal.as_mut().ok_or("the WAL is not open")?)
    }

    fn open(&mut self, args: &mut Args) -> ScriptResult {
        let checkpoint = StoreCheckpoint {
            applied: Index(args.named_or("applied", 0)?),
            catching_up: args.flag("catching_up"),
            members: &members(),
        };
        self.open_count += 1;
        let rng = Rng::with_seed(self.open_count);

        let (wal, recovered) = Wal::open(self.disk.clone(), self.options.clone(), checkpoint, rng)?;
        self.wal = Some(wal);
        self.print_recovered(recovered)
    }

    fn print_recovered(&mut self, recovered: Recovered) -> ScriptResult {
        let HardState { term, vote } = recovered.hard_state;
        let vote = vote.map_or("none".to_owned(), |node| node.to_string());
        writeln!(self.output, "opened term={term} vote={vote} start={}", recovered.start)?;

        for entry in recovered.entries {
            writeln!(self.output, "{}", Record::Entry(entry))?;
        }
        if let Some(committed) = recovered.committed {
            writeln!(self.output, "committed up to {committed}")?;
        }
        if let Some(torn_tail) = recovered.warning {
            writeln!(self.output, "warning: {torn_tail}")?;
        }
        if let Some(damage) = recovered.damage {
            writeln!(self.output, "covered: {damage}")?;
        }
        for repaired_header in recovered.repaired {
            writeln!(self.output, "warning: {repaired_header}")?;
        }
        Ok(())
    }

    fn write(&mut self, args: &mut Args) -> ScriptResult {
        let mut records = Vec::new();
        for (key, value) in args.all_named() {
            records.push(parse_record(&key, &value)?);
        }

        let before = self.disk.counts();
        self.wal()?.write(&records, &members())?;
        let after = self.disk.counts();

        let bytes = after.bytes_written - before.bytes_written;
        let writes = after.writes - before.writes;
        Ok(writeln!(self.output, "wrote {bytes} bytes (writes={writes})")?)
    }

    fn print_segments(&mut self) -> ScriptResult {
        let (live, spare) = self.wal()?.segments();
        let available = self.wal()?.available_bytes();
        Ok(writeln!(self.output, "segments live={live} spare={spare} available_bytes={available}")?)
    }

    fn limit_disk(&mut self, args: &mut Args) -> ScriptResult {
        let segments: u64 = required(args, "segments")?.parse()?;
        let capacity_bytes = Some(segments * u64::from(self.options.segment_bytes));
        self.disk.set_faults(Faults { capacity_bytes, ..Faults::default() });
        Ok(())
    }

    fn corrupt(&mut self, args: &mut Args) -> ScriptResult {
        let slot = Slot(required(args, "file")?.parse()?);
        let offset: usize = required(args, "offset")?.parse()?;
        let length: usize = args.named_or("bytes", 1)?;

        self.disk.damage(slot, |file| {
            for byte in &mut file[offset..offset + length] {
                *byte = !*byte;
            }
        });
        Ok(())
    }

    fn truncate(&mut self, args: &mut Args) -> ScriptResult {
        let slot = Slot(required(args, "file")?.parse()?);
        let length = required(args, "length")?.parse()?;
        self.disk.damage(slot, |file| file.truncate(length));
        Ok(())
    }

    fn dump(&mut self) -> ScriptResult {
        let mut lines = Vec::new();
        self.inspect(&mut |item| lines.push(item.to_string()))?;
        Ok(writeln!(self.output, "{}", lines.join("\n"))?)
    }

    fn inspect(&mut self, on_item: &mut dyn FnMut(WalItem<'_>)) -> ScriptResult<WalSummary> {
        let mut inspector = Inspector { on_item, pause: &mut || {} };
        Ok(inspector.inspect(&mut self.disk)?)
    }

    fn discarded(&mut self, args: &mut Args) -> ScriptResult {
        let applied = Index(args.named("applied").map_or(Ok(0), |text: String| text.parse())?);
        let checkpoint = StoreCheckpoint { applied, catching_up: false, members: &members() };
        let discarded = DiscardedEntries::find(&mut self.disk, checkpoint)?;

        for entry in discarded.readable.into_values() {
            writeln!(self.output, "{}", WalItem::Record(&Record::Entry(entry)))?;
        }
        Ok(writeln!(self.output, "unreadable={}", discarded.unreadable)?)
    }
}

/// Returns the value of the argument `key=VALUE`, which must exist.
fn required(args: &mut Args, key: &str) -> ScriptResult<String> {
    Ok(args.named(key).ok_or(format!("missing argument {key}"))?)
}

fn parse_entry_id(text: &str) -> ScriptResult<EntryId> {
    let (index, term) = text.split_once('@').ok_or("expected INDEX@TERM")?;
    Ok(EntryId::new(term.parse()?, index.parse()?))
}

/// Parses one `KEY=VALUE` argument of `write`.
fn parse_record(key: &str, value: &str) -> ScriptResult<Record> {
    match key {
        "hard_state" => {
            let (term, vote) = value.split_once('/').ok_or("expected TERM/VOTE")?;
            Ok(hard_state(term.parse()?, vote.parse()?))
        }
        "log_start" => Ok(Record::LogStart(parse_entry_id(value)?)),
        "committed" => Ok(Record::Committed(parse_entry_id(value)?)),
        "add_voter" => {
            let (id, node) = value.split_once('/').ok_or("expected INDEX@TERM/NODE")?;
            let id = parse_entry_id(id)?;
            let change = MembershipChange::AddVoter(NodeId(node.parse()?));
            let payload = Payload::Membership { id: proposal_id(id), change, info: Bytes::new() };
            Ok(Record::Entry(Entry { id, payload }))
        }
        _ => Ok(Record::Entry(put_entry(parse_entry_id(key)?, value))),
    }
}

/// Returns an entry that puts the text under the key "key". `x500` stands for 500 times "x".
fn put_entry(id: EntryId, text: &str) -> Entry {
    if text.is_empty() {
        return Entry { id, payload: Payload::Empty };
    }

    let value = match text.strip_prefix('x').map(str::parse) {
        Some(Ok(length)) => "x".repeat(length),
        _ => text.to_owned(),
    };
    let put = PutRequest { key: "key".into(), value: value.as_str().into(), ..Default::default() };
    let data = types::Command::Put(put).encode();
    Entry { id, payload: Payload::Command { id: proposal_id(id), data } }
}

fn proposal_id(entry: EntryId) -> ProposalId {
    ProposalId { origin: MEMBER, number: entry.index.0 }
}
