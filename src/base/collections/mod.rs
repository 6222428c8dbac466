//! A map, a sort and padding that add little to the size of the binary.
//!
//! The standard library's `BTreeMap` and `sort` compile to 5 to 10 kB for each type that they are used with, and Solder
//! has over a hundred such types. Use the standard ones only where every key or every request passes through.

mod map;
mod sort;

pub use self::map::{Entry, VecMap};
pub use self::sort::{CompactSort, Gather};

/// Pads `bytes` with zeros up to `len`. `Vec::resize` writes one byte at a time in a build that is optimized for size.
pub fn pad_to(len: usize, bytes: &mut Vec<u8>) {
    bytes.reserve(len.saturating_sub(bytes.len()));
    while bytes.len() < len {
        bytes.extend_from_slice(&[0; 1024][..(len - bytes.len()).min(1024)]);
    }
}
