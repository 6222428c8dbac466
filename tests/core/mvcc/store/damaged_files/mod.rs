//! Damages one page of a real LMDB file, and tries every way in which data can leave the store.
//!
//! Each `Use` gets its own copy of the file. The damage happens before the store is opened, or
//! while it is in use. Only plain reads may be wrong, and only if the store fails its check.
//!
//! LMDB can crash on a damaged page, so the trials run in child processes. For the totals, run:
//!
//! ```text
//! SEEDS=0..1000 cargo test --test replica damaged_files -- --nocapture
//! ```

mod sample;
mod trial;

use std::collections::BTreeMap;
use std::env;
use std::os::unix::process::ExitStatusExt as _;

use test_support::{program, random};

use self::sample::Sample;
use self::trial::{Trial, USES, Use, VERDICTS, Verdict};
use super::fixture::temp_dir;

/// The variables that tell a child process what to do.
const SAMPLE_VARIABLE: &str = "DAMAGE_SAMPLE";
const SEED_VARIABLE: &str = "DAMAGE_SEED";
const SKIP_VARIABLE: &str = "DAMAGE_SKIP";

#[test]
fn damage_never_leaves_the_store() {
    if let Some(dir) = env::var_os(SAMPLE_VARIABLE) {
        let trial = Trial::new(Sample(dir.into()), random::env_number(SEED_VARIABLE).unwrap());
        for &kind in &USES[random::env_number(SKIP_VARIABLE).unwrap()..] {
            eprintln!("verdict {}", trial.run(kind) as usize);
        }
        return;
    }

    let dir = temp_dir();
    let sample = Sample(dir.path().to_owned());
    trial::save_expectations(&sample);

    let mut totals = BTreeMap::new();
    for seed in random::seeds(0..30) {
        let verdicts = run_in_children(&sample, seed);
        for (&kind, &verdict) in &verdicts {
            let is_allowed = match (kind, verdict) {
                (Use::Backup | Use::Transfer | Use::Defragment, Verdict::Right) => {
                    verdicts[&Use::Check] == Verdict::Right
                }
                (_, Verdict::Right) => true,
                (Use::Recheck, _) if verdicts[&Use::Salvage] == Verdict::Right => false,
                _ if verdicts[&Use::Check] == Verdict::Right && kind != Use::Salvage => false,
                (Use::Read, _) | (_, Verdict::Reported) => true,
                (Use::Backup | Use::Transfer, Verdict::Crashed) => true,
                _ => false,
            };
            assert!(is_allowed, "{verdicts:?}");
            *totals.entry((kind, verdict)).or_insert(0) += 1;
        }
    }

    for ((kind, verdict), count) in totals {
        println!("{kind:?} {verdict:?}: {count}");
    }
}

/// After a crash, another child continues with the next use.
fn run_in_children(sample: &Sample, seed: u64) -> BTreeMap<Use, Verdict> {
    let mut verdicts = Vec::new();
    while verdicts.len() < USES.len() {
        let mut child = program::current_test();
        child.arg("--nocapture").current_dir(&sample.0).env(SAMPLE_VARIABLE, &sample.0);
        child.env(SEED_VARIABLE, seed.to_string()).env(SKIP_VARIABLE, verdicts.len().to_string());
        let output = child.output().unwrap();

        let stderr = String::from_utf8_lossy(&output.stderr);
        let numbers = stderr.lines().filter_map(|line| line.strip_prefix("verdict "));
        verdicts.extend(numbers.map(|number| VERDICTS[number.parse::<usize>().unwrap()]));
        match output.status.signal() {
            Some(_) => verdicts.push(Verdict::Crashed),
            None => assert_eq!(verdicts.len(), USES.len(), "{stderr}"),
        }
    }
    USES.into_iter().zip(verdicts).collect()
}
