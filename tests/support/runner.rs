//! Runs programs that were built for the target of the tests, which may differ from this machine.

use std::ffi::{OsStr, c_int};
use std::path::Path;
use std::process::Command;
use std::{env, thread};

use rustix::process::Signal;

/// The program, with `SOLDER_RUNNER` before it:
/// `SOLDER_RUNNER="qemu-arm-static -L /usr/arm-linux-gnueabihf"`. (Cargo has such a setting for the
/// tests themselves, but the tests cannot read it.)
pub fn command(program: impl AsRef<OsStr>) -> Command {
    accept_stop_signals();
    let runner = env::var("SOLDER_RUNNER").unwrap_or_default();
    let mut words = runner.split_whitespace();
    match words.next() {
        None => Command::new(program),
        Some(first) => {
            let mut command = Command::new(first);
            command.args(words).arg(program);
            command
        }
    }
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

/// For tests that change or measure their whole process. Runs the calling test again in a process
/// of its own, and returns true only in that process.
pub fn in_own_process() -> bool {
    const MARKER: &str = "SOLDER_TEST_IS_ISOLATED";
    if env::var_os(MARKER).is_some() {
        return true;
    }
    let mut test = command(env::current_exe().expect("this program"));
    test.args(["--exact", thread::current().name().expect("the name of the test")])
        .env(MARKER, "1");
    let output = test.output().expect("this program starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains(" 1 passed;"),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    false
}
