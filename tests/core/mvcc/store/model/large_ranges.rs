//! Compares ranges with the model, in a store that has enough keys to cache counts in several
//! segments and to sort in several runs. Reads return to a few older revisions while writes
//! continue, like clients that read a list in pages.

use solder_base::types::{Bugs, Command, KeyRange, RangeRequest, Revision};
use solder_mvcc::store::SliceLimits;

use super::driver::Driver;
use super::faulty_store::{BackendKind, FaultyStore, Power};
use super::generator::Generator;
use crate::mvcc::store::commands;

const KEYS: u32 = 1500;
const ROUNDS: u32 = 8;
const WRITES_PER_ROUND: u32 = 250;
const READS_PER_ROUND: u32 = 20;

pub(super) fn run(seed: u64) {
    let mut driver = Driver::new(seed);
    let backend = BackendKind::for_seed(seed);
    let mut nodes = [FaultyStore::new(&mut driver.generator, backend, Bugs::default())];
    let mut revisions = Vec::new();

    for _ in 0..ROUNDS {
        for _ in 0..WRITES_PER_ROUND {
            make_space(&mut driver, &mut nodes[0]);
            let command = random_write(&mut driver.generator);
            driver.apply_command(&command, &mut nodes);
        }
        revisions.push(driver.model.revision);

        let store = nodes[0].store();
        let recent = &revisions[revisions.len().saturating_sub(3)..];
        for _ in 0..READS_PER_ROUND {
            let range = store.range_at(&random_request(&mut driver.generator, recent)).unwrap();
            let limits = SliceLimits { rows: driver.generator.pick(&[40, 1000]), bytes: 16 << 10 };
            driver.check_range_with(store, &range, limits);
        }
    }
}

fn make_space(driver: &mut Driver, node: &mut FaultyStore) {
    while node.store().pending_full() {
        if node.flush(&mut driver.generator) == Power::Lost {
            node.crash();
            driver.log.replay(node.store_mut());
        }
    }
}

fn random_write(generator: &mut Generator) -> Command {
    let key = format!("{:04}", generator.rng.u32(..KEYS));
    if generator.one_in(8) {
        return commands::delete(key);
    }

    // A sort compares the first eight bytes separately, so values differ within and after them.
    let mut value = vec![b'v'; generator.pick(&[0, 6, 8])];
    for _ in 0..generator.rng.u8(..5) {
        value.push(generator.pick(&[0, 1, 0xff]));
    }
    commands::put(key, value)
}

fn random_request(generator: &mut Generator, revisions: &[Revision]) -> RangeRequest {
    let revision = generator.pick(revisions);
    let from = format!("{:04}", generator.rng.u32(..KEYS / 4));
    let until = format!("{:04}", generator.rng.u32(KEYS * 3 / 4..=KEYS));
    RangeRequest {
        range: KeyRange::new(from.into_bytes(), until.into_bytes()),
        revision,
        limit: generator.pick(&[0, 0, 3, 100]),
        ..generator.range_request(revision)
    }
}
