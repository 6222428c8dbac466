//! Executes the script commands that involve a single store. The parent module documents them.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. The store
//! keeps applied changes in memory until a *flush* writes them to its database. The database is in
//! memory too (`sim`), and survives a `crash`. A command that exceeds the limit on unflushed bytes
//! *pauses*, and `resume` applies its next part. A *pin* keeps garbage collection from deleting the
//! history at a revision.

use solder_base::types::{Command, Entry, Index, KeyRange, KeyRev, LeaseId, Revision, Term};
use solder_mvcc::store::{ApplyStatus, Options, PinId};
use test_support::store::{Fault, SimBackend, StoreExt as _};

use super::arguments::Arguments;
use super::{ScriptResult, output};
use crate::mvcc::store::commands::{checkpoint_lease, command_payload, compact, grant_lease};
use crate::mvcc::store::fixture::{ALL_SYNCED, LATEST, StoreFixture};

/// One named store of a script.
pub(super) struct ScriptNode {
    pub(super) fixture: StoreFixture,
    /// The entries that the script has written to this store. Like a WAL, they survive a crash.
    pub(super) log: Vec<Entry>,
    /// The fixture's database, through which `disk_full` injects its fault.
    sim: SimBackend,
    /// The pins that `pin` has created, for `unpin` to release.
    pins: Vec<PinId>,
}

impl ScriptNode {
    pub(super) fn new() -> ScriptNode {
        let sim = SimBackend::new();
        let fixture = StoreFixture::on_sim(&sim, Options::default());
        ScriptNode { fixture, log: Vec::new(), sim, pins: Vec::new() }
    }

    pub(super) fn run(&mut self, name: &str, args: &mut Arguments) -> ScriptResult {
        let store = &self.fixture.store;
        match name {
            // Writes.
            "put" => self.write(Command::Put(args.put_request()?)),
            "delete" => self.write(Command::DeleteRange(args.delete_request()?)),
            "txn" => self.write(Command::Txn(args.txn_request()?)),
            "compact" => self.write(compact(Revision(args.required()?))),
            "lease_grant" => self.write(grant_lease(LeaseId(args.required()?), args.required()?)),
            "lease_revoke" => {
                // `only_in` makes the revocation valid only in that Raft term, so that a deposed
                // leader cannot expire a lease.
                let id = LeaseId(args.required()?);
                self.write(Command::LeaseRevoke { id, only_in: args.named("only_in")?.map(Term) })
            }
            "lease_checkpoint" => {
                self.write(checkpoint_lease(LeaseId(args.required()?), args.required()?))
            }
            "alarm" => self.write(Command::Alarm(args.alarm_request()?)),

            // Reads.
            "range" => {
                let range = store.range_at(&args.range_request()?)?;
                output::range(store, &range, args.slice_limits()?)
            }
            "history" => {
                let from = KeyRev::new(args.required()?, 0);
                let range = if args.has_positional() { args.key_range()? } else { KeyRange::all() };
                output::history(store, from, &range, args.slice_limits()?)
            }
            "lease" => output::lease(store, LeaseId(args.required()?)),
            "hash" => output::hash(store, args.optional()?.map_or(LATEST, Revision)),
            "status" => Ok(output::status(store)),
            "dump" => output::dump(&self.fixture),

            // Background work and faults.
            "flush" => self.flush(args.named("durable")?.map_or(ALL_SYNCED, Index)),
            "crash" => Ok(self.crash()),
            "set_pending_limit" => {
                // The store reads its options when it opens, so `crash` must reopen it.
                self.fixture.options.pending_bytes_max = args.required()?;
                Ok(self.crash())
            }
            "resume" => self.apply_last_entry(),
            _ => {
                self.run_without_output(name, args)?;
                Ok(String::new())
            }
        }
    }

    fn run_without_output(&mut self, name: &str, args: &mut Arguments) -> ScriptResult<()> {
        match name {
            "disk_full" => self.sim.set_fault(Some(Fault::Full)),
            "disk_free" => self.sim.set_fault(None),
            "pin" => self.pins.push(self.fixture.store.pin(Revision(args.required()?))),
            "unpin" => {
                for pin in self.pins.drain(..) {
                    self.fixture.store.unpin(pin);
                }
            }
            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }

    fn write(&mut self, command: Command) -> ScriptResult {
        self.log.push(self.fixture.next_entry(command_payload(&command)));
        self.apply_last_entry()
    }

    /// Applies the last entry of the log until it is complete, or pauses.
    fn apply_last_entry(&mut self) -> ScriptResult {
        let store = &mut self.fixture.store;
        let entry = self.log.last().ok_or("the log is empty")?;
        if entry.id == store.applied() {
            return Ok("nothing to resume\n".into());
        }

        match store.apply(entry)? {
            ApplyStatus::Done(outcome) => output::outcome(store, &outcome),
            ApplyStatus::Paused => {
                let (entry, changes) =
                    store.partly_applied().ok_or("no entry is partly applied")?;
                Ok(format!("paused entry={entry} changes={changes}\n"))
            }
        }
    }

    pub(super) fn replay(&mut self, log: &[Entry]) -> ScriptResult {
        let missing = self.missing_entries(log);
        for entry in missing {
            self.fixture.store.apply_fully(entry)?;
        }
        Ok(format!("replayed entries={}\n{}", missing.len(), output::status(&self.fixture.store)))
    }

    pub(super) fn replay_until_pause(&mut self, log: &[Entry]) -> ScriptResult {
        for entry in self.missing_entries(log) {
            if let ApplyStatus::Paused = self.fixture.store.apply(entry)? {
                break;
            }
        }
        Ok(output::status(&self.fixture.store))
    }

    fn missing_entries<'a>(&self, log: &'a [Entry]) -> &'a [Entry] {
        let applied_count = self.fixture.store.applied().index.0 as usize;
        log.get(applied_count..).unwrap_or_default()
    }

    /// Runs one flush job. `durable` is the last entry that the WAL has synced.
    fn flush(&mut self, durable: Index) -> ScriptResult {
        let store = &mut self.fixture.store;
        let Some(job) = store.start_flush(durable) else { return Ok("nothing to flush\n".into()) };
        store.finish_flush(job.run(&self.sim))?;
        Ok(format!("flushed {}\n", store.flushed()))
    }

    fn crash(&mut self) -> String {
        self.fixture.crash();
        self.pins.clear();
        output::status(&self.fixture.store)
    }
}
