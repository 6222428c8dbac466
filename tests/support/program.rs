//! Finds and prepares the programs that tests run.

use std::ffi::{OsStr, c_int};
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::{env, thread};

use rustix::process::Signal;

use crate::random;

/// Returns the directory of Cargo's current profile, such as `target/debug`.
pub(crate) fn build_dir() -> PathBuf {
    let test_program = env::current_exe().expect("the path of this program");
    let dir = test_program.ancestors().nth(5).expect("tests are in build/PACKAGE/HASH/out/");
    dir.to_owned()
}

/// Returns the `solder` binary. Cargo builds it only for the tests of the top-level package.
pub fn solder() -> PathBuf {
    build_dir().join("solder")
}

/// Returns the server under test: Solder, or the program that `SOLDER_UNDER_TEST` names.
pub fn server_binary() -> PathBuf {
    env::var_os("SOLDER_UNDER_TEST").map_or_else(solder, |name| resolve(name.into()))
}

/// Makes a program's path independent of the working directory. A name in `PATH` stays as it is.
pub(crate) fn resolve(program: PathBuf) -> PathBuf {
    if program.is_file() { path::absolute(program).expect("a working directory") } else { program }
}

/// Returns whether the server under test is etcd.
pub fn is_etcd() -> bool {
    is_etcd_binary(&server_binary())
}

/// Returns whether measurements run at full length. Benchmarks select an optimized server with
/// `SOLDER_UNDER_TEST`. Otherwise the figures mean little, and a short run checks the scenario.
pub fn is_benchmark() -> bool {
    env::var_os("SOLDER_UNDER_TEST").is_some()
}

pub(crate) fn is_etcd_binary(binary: &Path) -> bool {
    binary.ends_with("etcd")
}

/// Returns whether the programs under test run in an emulator. See [`emulated`].
pub fn is_emulated() -> bool {
    env::var_os("SOLDER_RUNNER").is_some_and(|runner| !runner.is_empty())
}

/// Returns the words that run a program which was built for the tests' target.
///
/// For another processor, `SOLDER_RUNNER` names the emulator, such as
/// `qemu-arm -L /usr/arm-linux-gnueabihf`. Tests cannot read Cargo's own setting for that.
pub fn emulated(program: impl AsRef<OsStr>) -> Vec<String> {
    let runner = env::var("SOLDER_RUNNER").unwrap_or_default();
    let mut words: Vec<String> = runner.split_whitespace().map(str::to_owned).collect();
    words.push(program.as_ref().to_string_lossy().into_owned());
    words
}

/// Returns a command for a program that was built for the tests' target.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    command_from_words(&emulated(program))
}

pub(crate) fn command_from_words(words: &[String]) -> Command {
    accept_stop_signals();
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command
}

/// Looks for a program in the directories of `search_path`. Returns `None` if it is not there, or
/// if `name` is a path already.
pub(crate) fn find(name: &str, search_path: &OsStr) -> Option<PathBuf> {
    if name.contains('/') {
        return None;
    }
    env::split_paths(search_path).map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Creates an executable script.
///
/// A child process writes the file. If this process opened it, a concurrent fork in another test
/// could inherit the descriptor, and starting the script would fail with "Text file busy".
pub fn write_script(path: &Path, text: &str) {
    let script = r#"printf %s "$1" >"$0" && chmod 755 "$0""#;
    let status = Command::new("/bin/sh").args(["-c", script]).arg(path).arg(text).status();
    assert!(status.expect("a shell").success(), "cannot write {}", path.display());
}

/// A shell ignores SIGINT in background jobs, and `nohup` ignores SIGHUP. Children would inherit
/// that, but tests send them both.
#[allow(unsafe_code)]
fn accept_stop_signals() {
    const SIG_DFL: usize = 0;
    unsafe extern "C" {
        fn signal(number: c_int, handler: usize) -> usize;
    }
    for number in [Signal::INT, Signal::HUP] {
        // SAFETY: this installs no handler, and the tests have none for these signals.
        unsafe { signal(number.as_raw(), SIG_DFL) };
    }
}

/// Runs the calling test again in a separate process, and returns true only in that process. Use it
/// in tests that change or measure their whole process.
pub fn in_own_process() -> bool {
    const MARKER: &str = "SOLDER_TEST_IS_ISOLATED";
    if env::var_os(MARKER).is_some() {
        return true;
    }

    assert_test_passes(current_test().env(MARKER, "1"));
    false
}

/// Returns a command that runs only the calling test, in a new process.
pub fn current_test() -> Command {
    let mut test = command(env::current_exe().expect("the path of this program"));
    test.args(["--exact", thread::current().name().expect("the name of the test")]);
    // The calling test may be an ignored test, and the child must use as many seeds as its parent.
    test.args(random::ignored_flag());
    test
}

/// Runs a command from [`current_test`], and asserts that exactly one test ran and passed.
#[track_caller]
pub fn assert_test_passes(test: &mut Command) {
    let output = test.output().expect("this program starts");

    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    // The runner also succeeds if the test is ignored, or if the name matches no test.
    assert!(output.status.success() && stdout.contains(" 1 passed;"), "{stdout}{stderr}");
}
