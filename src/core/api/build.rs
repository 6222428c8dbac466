//! Compresses the OpenAPI description to less than a tenth, so that `rest::openapi` can embed it.

use std::fs::File;
use std::path::PathBuf;
use std::{env, io};

use flate2::Compression;
use flate2::write::GzEncoder;

/// A link to `docs/openapi.json`. `cargo package` replaces it with the file.
const SOURCE: &str = "openapi.json";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));

    let target = File::create(out_dir.join("openapi.json.gz"))?;
    let mut encoder = GzEncoder::new(target, Compression::best());
    io::copy(&mut File::open(SOURCE)?, &mut encoder)?;
    encoder.finish()?;
    Ok(())
}
