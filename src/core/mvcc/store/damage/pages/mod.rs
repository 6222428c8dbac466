//! Reads an LMDB file without LMDB, which trusts every offset in the file and can crash on damage.
//!
//! | module | job |
//! |---|---|
//! | `page_file` | reads the file with system calls instead of the memory map |
//! | `page`, `header`, `page_usage` | decode LMDB's pages, its two headers, and its free pages |
//! | `tree_reader`, `inspection` | visit the rows of a table for a check, and fail on damage |
//! | `damaged_file` | visits the rows for a salvage, and skips the damage |

mod damaged_file;
mod header;
mod inspection;
mod page;
mod page_file;
mod page_usage;
mod tree_reader;

pub(super) use self::damaged_file::{DamagedFile, Location, RootPage};
pub(in crate::store) use self::header::{HEADER_PAGES, Header};
pub(in crate::store) use self::inspection::{CopyInspection, LiveInspection};
pub(in crate::store) use self::page_file::PageFile;
pub(in crate::store) use self::page_usage::PageUsage;
