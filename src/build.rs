//! Records the commit of a release build, so that `solder version` can distinguish two builds of one version.

use std::{env, process::Command};

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    println!("cargo::rerun-if-env-changed=SOLDER_COMMIT");
    // Other builds skip this, so that a commit does not cause a rebuild.
    if env::var("PROFILE").as_deref() != Ok("release") {
        return;
    }
    println!("cargo::rerun-if-changed=.git/HEAD");
    println!("cargo::rerun-if-changed=.git/logs/HEAD");
    // The variable is for sources without git, such as an archive.
    if let Some(commit) = env::var("SOLDER_COMMIT").ok().or_else(commit) {
        println!("cargo::rustc-env=SOLDER_COMMIT={commit}");
    }
}

fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let done = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8(done.stdout).ok()?.trim().to_owned();
        done.status.success().then_some(text)
    };
    let commit = git(&["log", "-1", "--format=%h of %cs"])?;
    let is_changed =
        git(&["status", "--porcelain", "--untracked-files=no"]).is_some_and(|text| !text.is_empty());
    Some(if is_changed { format!("{commit}, changed") } else { commit })
}
