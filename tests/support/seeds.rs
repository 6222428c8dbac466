//! The seeds of a random test: `SEED=n` for one, `SEEDS=a..b` for several, or else the test's own.
//! Unless `THOROUGH` is set, a test runs only the first third of its own seeds.

use std::env;
use std::ops::Range;

pub fn asked_for(usual: Range<u64>) -> Range<u64> {
    let number = |text: &str| text.trim().parse::<u64>().expect("SEED is a number, SEEDS is a..b");
    match (env::var("SEED"), env::var("SEEDS")) {
        (Ok(seed), _) => number(&seed)..number(&seed) + 1,
        (_, Ok(seeds)) => {
            let (first, end) = seeds.split_once("..").expect("SEEDS is a..b");
            number(first)..number(end)
        }
        _ if env::var_os("THOROUGH").is_some() => usual,
        _ => usual.start..usual.start + (usual.end - usual.start).div_ceil(3),
    }
}
