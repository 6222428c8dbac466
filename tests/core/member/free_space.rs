//! The conditions for a disk that another program fills while the member is idle.

use solder_client::rpc::conditions::{DISK_FULL, DISK_NEARLY_FULL};
use test_support::fault::SmallDisk;

use super::fixture::{options, put, wait_for_startup_writes, with_member};

#[test]
#[ignore = "needs root"]
fn idle_member_reports_a_nearly_full_and_a_full_disk() {
    let disk = SmallDisk::mount(96 << 20);
    with_member(options(disk.path().join("data")), async |member| {
        let find = |code| member.health().conditions().into_iter().find(|found| found.is(code));
        wait_for_startup_writes(&member).await;

        disk.fill(7 << 20);
        assert!(find(DISK_NEARLY_FULL).is_some());
        assert_eq!(find(DISK_FULL), None);

        disk.free();
        disk.fill(0);
        let full = find(DISK_FULL).expect("the disk is full");
        assert!(full.needs_attention());
        assert!(!full.makes_stale(), "the member still has its reserved space");
        put(&member, "key", "1").await.unwrap();

        disk.free();
        assert_eq!(find(DISK_FULL), None);
        assert_eq!(find(DISK_NEARLY_FULL), None);
    });
}
