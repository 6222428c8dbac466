//! The main simulation of the model test: two stores apply the same random entries.
//!
//! Each round applies one entry, lets each store flush, defragment or crash, and then compares a
//! random read with the model. The first store also serves slow reads that span many rounds.
//!
//! The model is a simple in-memory implementation of the store. The `Driver` applies each entry to
//! the model and the stores, and compares the outcomes. It also keeps a log, from which a crashed
//! store replays the changes that it had not flushed to its database. The slow reads *pin* their
//! revision, so that garbage collection keeps the records they need.

use solder_base::types::Bugs;

use super::driver::Driver;
use super::faulty_store::{BackendKind, FaultyStore, Power};
use super::generator::Generator;
use super::pinned_reads::PinnedReads;

/// Runs one seed for at least `length` operations, and returns their number. An operation is an
/// applied entry or a checked read. Panics if a store disagrees with the model.
///
/// `bugs` selects deliberate faults in the stores, which show that the test detects them.
pub(super) fn run(seed: u64, bugs: Bugs, length: u64) -> u64 {
    let mut driver = Driver::new(seed);
    // For one seed in 16, the first store uses LMDB. Otherwise, the databases are simulated.
    let mut nodes = [
        FaultyStore::new(&mut driver.generator, BackendKind::for_seed(seed), bugs),
        FaultyStore::new(&mut driver.generator, BackendKind::Sim, bugs),
    ];
    let mut pinned_reads = None;

    let mut operations = 0;
    while operations < length {
        let crashes_before = nodes[0].crashes;

        // Like a server, stop applying entries while a store has too many unflushed changes.
        if nodes.iter().all(|node| !node.store().pending_full()) {
            driver.apply_random_entry(&mut nodes);
            operations += 1;
        }

        for node in &mut nodes {
            if run_background_jobs(node, &mut driver.generator) == Power::Lost {
                node.crash();
                driver.log.replay(node.store_mut());
            }
        }

        // Pins exist only in memory, so a crash aborts the reads.
        if nodes[0].crashes > crashes_before {
            pinned_reads = None;
        }
        pinned_reads = advance_pinned_reads(pinned_reads, &mut driver, &mut nodes);

        let index = driver.generator.rng.usize(..nodes.len());
        driver.check_random_read(nodes[index].store());
        operations += 1;

        if driver.generator.one_in(40) {
            driver.check_hashes_agree(&nodes);
            operations += 1;
        }
    }
    operations
}

/// Sometimes flushes or defragments. The power may fail during either job, or while idle.
fn run_background_jobs(node: &mut FaultyStore, generator: &mut Generator) -> Power {
    let should_flush = node.store().pending_full() || generator.one_in(6);
    if should_flush && node.flush(generator) == Power::Lost {
        return Power::Lost;
    }
    if generator.one_in(60) && node.defragment(generator) == Power::Lost {
        return Power::Lost;
    }
    if generator.one_in(300) { Power::Lost } else { Power::On }
}

/// Continues the slow reads on the first store, or sometimes starts new ones. Returns the reads
/// that are still in progress.
fn advance_pinned_reads(
    in_progress: Option<PinnedReads>,
    driver: &mut Driver,
    [reader, other]: &mut [FaultyStore; 2],
) -> Option<PinnedReads> {
    match in_progress {
        Some(reads) => reads.advance(&driver.model, reader.store_mut()),
        None if driver.generator.one_in(20) => {
            // One of the reads is a snapshot. The other store has applied the same entries, so it
            // provides the expected snapshot.
            PinnedReads::start(driver, reader.store_mut(), other.store())
        }
        None => None,
    }
}
