//! Records the commit of a release build, so that `solder version` can distinguish two builds of
//! one version.

use std::env;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    println!("cargo::rerun-if-env-changed=SOLDER_COMMIT");

    // Other builds skip this, so that a commit does not cause a rebuild.
    if env::var("PROFILE").as_deref() != Ok("release") {
        return;
    }

    // The variable is for sources without git, such as an archive.
    if let Some(commit) = env::var("SOLDER_COMMIT").ok().or_else(describe_commit) {
        println!("cargo::rustc-env=SOLDER_COMMIT={commit}");
    }
}

fn describe_commit() -> Option<String> {
    let git_dir = git(&["rev-parse", "--git-dir"])?;
    println!("cargo::rerun-if-changed={git_dir}/HEAD");
    println!("cargo::rerun-if-changed={git_dir}/logs/HEAD");

    let commit = git(&["log", "-1", "--format=%h of %cs"])?;
    let changes = git(&["status", "--porcelain", "--untracked-files=no"]).unwrap_or_default();
    if changes.is_empty() { Some(commit) } else { Some(format!("{commit}, changed")) }
}

/// Returns the output of a git command, or `None` if it fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }

    let stdout = String::from_utf8(output.stdout).ok()?;
    Some(stdout.trim().to_owned())
}
