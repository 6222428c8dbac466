//! Compresses the web UI's files in `assets`, so that `lib.rs` can embed them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::{env, io};

use flate2::Compression;
use flate2::write::GzEncoder;

const ASSETS_DIR: &str = "assets";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={ASSETS_DIR}");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));

    for entry in fs::read_dir(ASSETS_DIR)? {
        let entry = entry?;
        let mut name = entry.file_name();
        name.push(".gz");
        compress(&entry.path(), &out_dir.join(name))?;
    }
    Ok(())
}

/// The gzip header has no timestamp, so an unchanged file keeps its ETag from build to build.
fn compress(source: &Path, target: &Path) -> io::Result<()> {
    let mut encoder = GzEncoder::new(File::create(target)?, Compression::best());
    io::copy(&mut File::open(source)?, &mut encoder)?;
    encoder.finish()?;
    Ok(())
}
