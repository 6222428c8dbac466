//! A map and a sort that add little to the size of the binary.
//!
//! The standard library's `BTreeMap` and `sort` compile to 5 to 10 kB for each type that they are used with, and Solder
//! has over a hundred such types. Use the standard ones only where every key or every request passes through.

mod map;
mod sort;

pub use self::map::{Entry, VecMap};
pub use self::sort::{CompactSort, Gather};
