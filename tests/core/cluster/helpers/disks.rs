//! Runs a member on a [`SmallDisk`], and fills that disk.
//!
//! A `SmallDisk` is a small mounted file system. `fill(n)` leaves only `n` bytes free. A member is
//! a server process of a test cluster, and its database is the LMDB file `db/data.mdb`.

use std::fs;
use std::os::unix::fs::symlink;

use test_support::Cluster;
use test_support::fault::SmallDisk;

use super::{copy_dir, wait_until_listening};

pub(crate) const MIB: u64 = 1 << 20;

/// Stops the member, and moves its data to the disk. A symlink keeps the old path valid.
pub(crate) fn stop_and_move_data(cluster: &mut Cluster, member: usize, disk: &SmallDisk) {
    cluster.stop(member);

    let old_dir = cluster.data_dir(member);
    let new_dir = disk.path().join("data");
    copy_dir(&old_dir, &new_dir);
    fs::remove_dir_all(&old_dir).unwrap();
    symlink(new_dir, old_dir).unwrap();
}

/// Restarts a member whose data is on the disk, with too little space for its database to grow.
pub(crate) fn restart_with_full_disk(cluster: &mut Cluster, member: usize, disk: &SmallDisk) {
    cluster.kill(member);

    // The database preallocates space beyond the end of its file. A copy does not have that space.
    let database = cluster.data_dir(member).join("db/data.mdb");
    let copy = database.with_extension("new");
    fs::copy(&database, &copy).unwrap();
    fs::rename(copy, database).unwrap();

    // The member can start with this much free space, but cannot preallocate again.
    disk.fill(MIB);
    cluster.spawn(member);
    wait_until_listening(cluster, member);
}
