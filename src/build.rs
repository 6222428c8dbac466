//! Prepares a release build: chooses the linker options that make the binary smaller, and records
//! the commit, so that `solder version` can distinguish two builds of one version.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    println!("cargo::rerun-if-env-changed=SOLDER_COMMIT");
    // Other builds skip this, so that a commit does not cause a rebuild.
    if env::var("PROFILE").as_deref() != Ok("release") {
        return;
    }
    shrink_binary(Path::new(&env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR")));
    println!("cargo::rerun-if-changed=.git/HEAD");
    println!("cargo::rerun-if-changed=.git/logs/HEAD");
    // The variable is for sources without git, such as an archive.
    if let Some(commit) = env::var("SOLDER_COMMIT").ok().or_else(commit) {
        println!("cargo::rustc-env=SOLDER_COMMIT={commit}");
    }
}

/// Linkers differ in their options, so each option is used only if it can link an empty program.
fn shrink_binary(dir: &Path) {
    println!("cargo::rerun-if-changed=packaging/linker");
    let source = dir.join("probe.rs");
    fs::write(&source, "fn main() {}").expect("OUT_DIR is writable");
    let variable = |name| env::var(name).unwrap_or_default();
    // zig, which links the packages, uses only the last of several scripts.
    let script = format!("-Wl,-T,{}/packaging/linker/release.ld", variable("CARGO_MANIFEST_DIR"));
    let succeeds = |command: &mut Command| command.output().is_ok_and(|done| done.status.success());
    let links = |option: &str| {
        let mut rustc = Command::new(variable("RUSTC"));
        rustc.arg(&source).arg("--out-dir").arg(dir).args(["--target", &variable("TARGET")]);
        rustc.args(
            variable("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()),
        );
        rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
        succeeds(rustc.arg(format!("-Clink-arg={option}")))
    };
    let mut options = vec![script, "-Wl,--icf=all".to_owned()];
    // Packed relocations need glibc 2.36 at run time. Only a build for this machine can test for
    // that.
    let packed = "-Wl,-z,pack-relative-relocs";
    let is_native = variable("HOST") == variable("TARGET") && variable("RUSTC_LINKER").is_empty();
    if is_native && links(packed) && succeeds(&mut Command::new(dir.join("probe"))) {
        options.push(packed.to_owned());
    }
    for option in options.iter().filter(|option| links(option)) {
        println!("cargo::rustc-link-arg-bins={option}");
    }
}

fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let done = Command::new("git").args(arguments).output().ok()?;
        let text = String::from_utf8(done.stdout).ok()?.trim().to_owned();
        done.status.success().then_some(text)
    };
    let commit = git(&["log", "-1", "--format=%h of %cs"])?;
    let is_changed = git(&["status", "--porcelain", "--untracked-files=no"])
        .is_some_and(|text| !text.is_empty());
    Some(if is_changed { format!("{commit}, changed") } else { commit })
}
