//! Explains a failed test: prints the logs of its processes, and the command that repeats it.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{env, fs, io, panic, thread};

use crate::{program, random};

/// Enough to show what led to a failure. The whole log is saved in a file.
const LOG_TAIL_LINES: usize = 50;

/// The variables that change what a test does.
const TEST_VARIABLES: [&str; 8] =
    ["BUG", "ETCD", "LEARNERS", "ROUNDS", "SOLDER_RUNNER", "SOLDER_UNDER_TEST", "STEPS", "TRACE"];

thread_local! {
    /// The seed that this thread's test is using.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

pub(crate) fn install_panic_hook() {
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print_panic(info);
        if test_name().is_some() {
            eprintln!("To repeat this test, run: {}", repeat_command(SEED.get()));
        }
    }));
}

/// Makes the command that repeats the current test use this seed.
pub(crate) fn set_seed(seed: u64) {
    SEED.set(Some(seed));
}

/// Returns the full name of the test, if this is the thread that the test runner started for it.
pub fn test_name() -> Option<String> {
    let thread = thread::current();
    let name = thread.name()?;
    // The server's own threads have short names without a path, such as "wal".
    let looks_like_test = name.contains("::") || name.contains('_');
    looks_like_test.then(|| name.to_owned())
}

/// Returns the shell command that runs only the current test.
pub fn repeat_command(seed: Option<u64>) -> String {
    let mut words = Vec::new();
    for name in TEST_VARIABLES {
        if let Ok(value) = env::var(name) {
            words.push(format!("{name}={}", shlex::try_quote(&value).unwrap_or_default()));
        }
    }
    if let Some(seed) = seed {
        words.push(format!("SEED={seed}"));
    }

    words.push("cargo test".to_owned());
    words.push(target_flag());
    words.push(format!("-- --exact {}", test_name().unwrap_or_default()));
    words.extend(random::ignored_flag().map(str::to_owned));
    words.join(" ")
}

/// Returns the flag of `cargo test` that selects the running program.
fn target_flag() -> String {
    // Cargo calls the program TARGET-HASH. Unit tests have the name of their crate.
    let program = env::current_exe().unwrap_or_default();
    let file_name = program.file_name().unwrap_or_default().to_string_lossy();
    let target = file_name.split('-').next().unwrap_or_default();
    if target.starts_with("solder_") { "--lib".to_owned() } else { format!("--test {target}") }
}

/// If the test is failing, prints the end of this log and saves all of it. Call it from `drop`.
pub fn report_log(title: &str, read_log: impl FnOnce() -> String) {
    if !thread::panicking() {
        return;
    }

    let log = read_log();
    match save_log(&log) {
        Ok(path) => eprintln!("Log of {title} (all of it is in {}):", path.display()),
        Err(error) => eprintln!("Log of {title} (cannot save all of it: {error}):"),
    }
    eprintln!("{}", tail(&log));
}

/// Returns the last lines of a log, indented.
pub fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let first = lines.len().saturating_sub(LOG_TAIL_LINES);
    format!("    {}", lines[first..].join("\n    "))
}

fn save_log(log: &str) -> io::Result<PathBuf> {
    static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);

    let test = test_name().unwrap_or_else(|| "unknown".to_owned()).replace("::", "-");
    let dir = program::build_dir().join("failed-tests").join(test);
    fs::create_dir_all(&dir)?;

    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    let path = dir.join(format!("{}-{number}.log", std::process::id()));
    fs::write(&path, log)?;
    Ok(path)
}
