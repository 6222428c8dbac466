//! The report that `solder check-config` prints: every setting, with its value and its source.
//!
//! The settings are resolved in this process, for a fake Raspberry Pi 4. `--board auto` selects the
//! *profile* (a set of defaults) for that hardware. The profile's quota shrinks to fit a small
//! disk.

use solder_config::{DiskSpace, Flags, HostInfo};
use test_support::golden;

use super::{ConfigFile, fake_host, fake_host_with_env, parse_flags};

#[test]
fn lists_all_settings_and_their_sources() {
    let defaults = solder_config::check(&Flags::default(), &fake_host()).unwrap();

    // The second report has settings from a file, variables, flags, a profile and the disk's size.
    let file = ConfigFile::new(
        "name = 'door'\nlisten-client-urls = ['http://127.0.0.1:2379', 'http://0.0.0.0:80']\n",
    );
    let variables = "SOLDER_ELECTION_TIMEOUT=3000 SOLDER_CORS=*";
    let args = format!("{} --board auto --snapshot-count 5 --max-txn-ops 64", file.flag());
    let small_disk = HostInfo {
        disk_space: |_| Some(DiskSpace { free_bytes: 500 << 20, database_bytes: 0 }),
        ..fake_host_with_env(variables)
    };
    let customized = solder_config::check(&parse_flags(&args), &small_disk).unwrap();

    let transcript = format!(
        "$ solder check-config\n{defaults}\n$ {variables} solder check-config {args}\n{customized}"
    );
    golden::assert_file(
        "tests/project/all_settings.txt",
        &transcript.replace(&file.path(), "FILE"),
        "If the change is intended, run the test with UPDATE_GOLDENFILES=1.",
    );
}
