//! Records that do not fit into a segment of the configured size.

use solder_core::wal::WalError;
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{Model, entry, members, open, options};

const SEGMENT_BYTES: usize = 4 * 4096;

#[test]
fn large_records_are_recovered_with_the_configured_segment_size() {
    let disk = SimDisk::new();
    let mut expected = Model::default();

    for (index, bytes) in [(1, SEGMENT_BYTES), (4, 10), (7, 9 * SEGMENT_BYTES), (10, 10)] {
        let (mut wal, recovered) = open(disk.clone(), &options(4), 0, index).expect("a valid WAL");
        assert_eq!(Model::from(recovered), expected);

        let records = [entry(1, index, 10), entry(1, index + 1, bytes), entry(1, index + 2, 10)];
        wal.write(&records, &members()).expect("the disk has space");
        wal.sync().expect("the disk works");
        wal.ensure_spare().expect("the disk has space");
        expected = expected.with(&records);
    }
}

#[test]
fn a_large_record_is_retried_after_a_full_disk() {
    let disk = SimDisk::new();
    let (mut wal, _) = open(disk.clone(), &options(4), 0, 1).expect("an empty disk");
    let records = [entry(1, 1, 4 * SEGMENT_BYTES)];

    disk.set_faults(Faults { capacity_bytes: Some(3 * SEGMENT_BYTES as u64), ..Faults::default() });
    assert!(matches!(wal.write(&records, &members()), Err(WalError::Full { .. })));

    disk.set_faults(Faults::default());
    wal.write(&records, &members()).expect("the disk has space");
    wal.sync().expect("the disk works");
    wal.ensure_spare().expect("the disk has space");

    let (_, recovered) = open(disk, &options(4), 0, 2).expect("a valid WAL");
    assert_eq!(Model::from(recovered), Model::default().with(&records));
}
