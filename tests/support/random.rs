//! Chooses the seeds and the length of random tests.
//!
//! | Variable | Effect |
//! |---|---|
//! | `SEED=17` | Runs only this seed |
//! | `SEEDS=0..5000` | Runs these seeds |
//! | `ROUNDS=50` | Sets the length of a test with real servers |
//! | `THOROUGH=1` | Makes the run thorough, without adding the ignored tests |
//!
//! A [thorough](is_thorough) run uses about three times as many seeds and rounds.

use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, thread};

use crate::failure;

/// One bug usually fails many seeds in the same way, so further seeds get only one line each.
const REPORTED_FAILURES_MAX: usize = 10;

/// Returns the number in an environment variable, or `None` if the variable is not set.
pub fn env_number<T: FromStr>(name: &str) -> Option<T> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Returns whether this is a run of everything, with `--include-ignored`, or `THOROUGH` is set.
pub fn is_thorough() -> bool {
    env::var_os("THOROUGH").is_some() || ignored_flag() == Some("--include-ignored")
}

/// Returns the flag with which this run has selected the ignored tests.
pub fn ignored_flag() -> Option<&'static str> {
    ["--include-ignored", "--ignored"]
        .into_iter()
        .find(|&flag| env::args_os().any(|arg| arg == flag))
}

/// Returns `ROUNDS` if it is set. Otherwise, a thorough run uses the second number.
pub fn rounds(plain: u64, thorough: u64) -> u64 {
    env_number("ROUNDS").unwrap_or(if is_thorough() { thorough } else { plain })
}

/// Returns `SEED` if it is set, or else a random seed. Consecutive seeds after it do not overflow.
/// If the test fails, it prints the seed.
pub fn seed() -> u64 {
    let seed = env_number("SEED").unwrap_or_else(|| fastrand::u64(..1 << 32));
    failure::set_seed(seed);
    seed
}

/// Returns the seeds that the environment selects. `thorough` is the range for a thorough run. By
/// default, only its first third is used.
pub fn seed_range(thorough: Range<u64>) -> Range<u64> {
    if let Some(seed) = env_number::<u64>("SEED") {
        return seed..seed + 1;
    }
    if let Ok(text) = env::var("SEEDS") {
        return parse_range(&text).unwrap_or_else(|| panic!("SEEDS={text} is not like 0..100"));
    }
    if is_thorough() {
        return thorough;
    }

    let count = (thorough.end - thorough.start).div_ceil(3);
    thorough.start..thorough.start + count
}

fn parse_range(text: &str) -> Option<Range<u64>> {
    let (start, end) = text.split_once("..")?;
    Some(start.trim().parse().ok()?..end.trim().parse().ok()?)
}

/// Iterates over [`seed_range`]. If the test fails, it prints the current seed.
pub fn seeds(thorough: Range<u64>) -> impl Iterator<Item = u64> {
    seed_range(thorough).inspect(|&seed| failure::set_seed(seed))
}

/// Simulates all seeds on all processors, and passes each result to `collect`, in any order.
///
/// A seed that returns an error or panics does not stop the others. The test fails at the end, and
/// prints every failed seed.
#[track_caller]
pub fn run_seeds<T>(
    seeds: Range<u64>,
    simulate: impl Fn(u64) -> Result<T, String> + Sync,
    collect: impl FnMut(T) + Send,
) {
    let next_seed = AtomicU64::new(seeds.start);
    let collect = Mutex::new(collect);
    let failures = Mutex::new(Vec::new());

    let work = || loop {
        let seed = next_seed.fetch_add(1, Ordering::Relaxed);
        if seed >= seeds.end {
            break;
        }
        match catch_panic(|| simulate(seed)) {
            Ok(result) => collect.lock().expect("`collect` does not panic")(result),
            Err(reason) => failures.lock().expect("not poisoned").push((seed, reason)),
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });

    let mut failures = failures.into_inner().expect("not poisoned");
    failures.sort();
    for (seed, reason) in failures.iter().take(REPORTED_FAILURES_MAX) {
        eprintln!("{}\n    {reason}", failure::repeat_command(Some(*seed)));
    }
    if failures.len() > REPORTED_FAILURES_MAX {
        eprintln!("Other failed seeds:");
        for (seed, reason) in &failures[REPORTED_FAILURES_MAX..] {
            eprintln!("    {seed}: {}", reason.lines().next().unwrap_or_default());
        }
    }
    if let Some((first_seed, _)) = failures.first() {
        failure::set_seed(*first_seed);
        panic!("{} of the seeds {seeds:?} failed", failures.len());
    }
}

/// Turns a panic into an error with the panic's message.
pub fn catch_panic<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or(payload.downcast_ref::<&str>().copied());
        Err(format!("panic: {}", message.unwrap_or("no message")))
    })
}
