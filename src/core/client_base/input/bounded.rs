//! Limits the size of a user's file or of standard input. The wrong file, such as a disk image,
//! must cause an error before it fills a small board's memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit for a config file, or any other file with settings. A thousand devices need 200 KiB.
pub const SETTINGS_MIB_MAX: u64 = 1;

/// The limit for a value, a transaction or a template. No server accepts more than 10 MiB at once.
pub const DATA_MIB_MAX: u64 = 16;

/// Fails with `FileTooLarge` once its input exceeds a limit. `Read::take` would truncate the input.
pub struct BoundedReader<R> {
    input: io::Take<R>,
    mib_max: u64,
}

impl<R: Read> BoundedReader<R> {
    pub fn new(input: R, mib_max: u64) -> BoundedReader<R> {
        BoundedReader { input: input.take((mib_max << 20) + 1), mib_max }
    }
}

impl<R: Read> Read for BoundedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.input.read(buffer)?;
        if self.input.limit() == 0 {
            let message = format!("it is too large (the limit is {} MiB)", self.mib_max);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        Ok(bytes)
    }
}

/// Reads the whole input, unless it exceeds the limit.
pub fn read_bounded(input: &mut dyn Read, mib_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    BoundedReader::new(input, mib_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a file of up to [`SETTINGS_MIB_MAX`].
pub fn read_settings_file(path: &Path) -> io::Result<Vec<u8>> {
    read_bounded(&mut File::open(path)?, SETTINGS_MIB_MAX)
}
