//! Boards without a real-time clock boot with a wrong time, and NTP corrects it later. The tests in
//! `tokens` and `timestamps` check how Solder copes. This file gives each of their boards a fake
//! clock.
//!
//! libfaketime shifts each server's clock. A directory replaces the files from which the server
//! learns about reboots and NTP. A clock is *confirmed* once NTP reports that it is synchronized.

mod timestamps;
mod tokens;

use std::path::{Path, PathBuf};
use std::{env, fs};

use solder_base::system::{if_exists, write_atomic};
use test_support::require;

use super::fixture::LanFixture;

/// One board's clock. An offset is the difference from the real time, such as `-3d`.
struct FakeClock {
    dir: PathBuf,
}

impl FakeClock {
    /// Makes the clock jump, without a confirmation.
    fn jump_to(&self, offset: &str) {
        self.write("offset", offset);
    }

    /// Makes the clock jump, and confirms it.
    fn confirm_by_ntp(&self, offset: &str) {
        self.jump_to(offset);
        self.write("run/systemd/timesync/synchronized", "");
    }

    /// Simulates a reboot, after which the clock is unconfirmed. The server recognizes a reboot by
    /// the new boot ID. Removing `run` also removes NTP's marker file. Restarting a server without
    /// this call is a restart within the same boot.
    fn reboot(&self, offset: &str) {
        if_exists(fs::remove_dir_all(self.dir.join("run"))).unwrap();
        fs::create_dir_all(self.dir.join("run")).unwrap();
        self.write("proc/sys/kernel/random/boot_id", &fastrand::u64(..).to_string());
        self.jump_to(offset);
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.dir.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        write_atomic(&path, text).unwrap();
    }
}

/// Creates stopped boards whose unconfirmed clocks have these offsets.
fn boards_with_clocks<const N: usize>(offsets: [&str; N]) -> (LanFixture, [FakeClock; N]) {
    let library = find_libfaketime();
    let mut lan = LanFixture::with_boards(N);

    let clocks = std::array::from_fn(|board| FakeClock { dir: lan.dir(board).join("clock") });
    for (board, clock) in clocks.iter().enumerate() {
        clock.reboot(offsets[board]);
        let dir = clock.dir.to_str().unwrap();
        // libfaketime reads the offset from a file on every call, and shifts only the wall clock.
        lan.set_env(board, "LD_PRELOAD", &library);
        lan.set_env(board, "FAKETIME_TIMESTAMP_FILE", &format!("{dir}/offset"));
        lan.set_env(board, "FAKETIME_NO_CACHE", "1");
        lan.set_env(board, "FAKETIME_DONT_FAKE_MONOTONIC", "1");
        // The server looks in these directories for its runtime files, the boot ID and NTP's
        // marker.
        lan.set_env(board, "RUNTIME_DIRECTORY", &format!("{dir}/run"));
        lan.set_env(board, "SOLDER_TEST_CLOCK_ROOT", dir);
    }
    (lan, clocks)
}

fn find_libfaketime() -> String {
    require::preloading();

    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", env::consts::ARCH);
    if !Path::new(&library).exists() {
        require::missing_software("the package faketime");
    }
    library
}

/// Reads the files in a directory. A running server may create and delete them at any time.
fn read_files(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let contents = entries.flatten().filter_map(|entry| fs::read(entry.path()).ok());
    contents.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
}
