//! The two headers of an LMDB file, which LMDB calls meta pages. Commit `n` overwrites page
//! `n % 2`, and the header with the higher commit is current.
//!
//! ```text
//! | page header | magic | version | address | map size | free | main | last page | commit |
//! | W + 8       | 4     | 4       | W       | W        | tree | tree | W         | W      |
//! ```

use super::page::{Fields, META, PAGE_HEADER_BYTES, Tree, WORD_BYTES};
use super::page_file::PageFile;
use crate::store::StoreError;

/// The number of pages that the headers occupy.
pub(in crate::store) const HEADER_PAGES: u64 = 2;

/// LMDB uses the kernel's page size, up to 32 KiB.
pub(super) const PAGE_SIZES: [u32; 4] = [4 << 10, 8 << 10, 16 << 10, 32 << 10];

const MAGIC: u32 = 0xbeef_c0de;
const VERSION: u32 = 1;

/// Enough for a header of any word size.
const HEADER_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Header {
    version: u32,
    /// Lists the pages that each commit has freed.
    pub(super) free: Tree,
    /// Lists the tables. It is `Table::Root`.
    pub(in crate::store) main: Tree,
    pub(in crate::store) last_page: u64,
    pub(in crate::store) commit: u64,
}

impl Header {
    /// Returns the current header, if both are valid. If either is damaged, there is no telling
    /// which was current.
    pub(in crate::store) fn read(file: &PageFile<'_>) -> Result<Header, StoreError> {
        Header::check_word_size(file)?;
        let first = Header::read_at(file, 0)?;
        let second = Header::read_at(file, first.page_bytes().into())?;
        if first.version != VERSION && first.version == second.version {
            return Err(foreign(file));
        }

        let are_consecutive =
            first.commit.is_multiple_of(2) && first.commit.abs_diff(second.commit) == 1;
        let are_alike =
            first.version == second.version && first.page_bytes() == second.page_bytes();
        if !are_consecutive || !are_alike {
            return Err(file.damage("its two headers disagree"));
        }
        Ok(if first.commit > second.commit { first } else { second })
    }

    /// Checks that this is still the file's current header.
    pub(in crate::store) fn check_unchanged(&self, file: &PageFile<'_>) -> Result<(), StoreError> {
        if Header::read(file)? == *self { Ok(()) } else { Err(file.damage("its header changed")) }
    }

    /// With the other word size, the magic number is at another offset.
    pub(super) fn check_word_size(file: &PageFile<'_>) -> Result<(), StoreError> {
        let offset = if WORD_BYTES == 8 { 12 } else { 16 };
        if file.read(offset, 4)? == MAGIC.to_ne_bytes() { Err(foreign(file)) } else { Ok(()) }
    }

    pub(super) fn read_at(file: &PageFile<'_>, offset: u64) -> Result<Header, StoreError> {
        let bytes = file.read(offset, HEADER_BYTES)?;
        Header::decode(&bytes).ok_or_else(|| file.damage("a header is invalid"))
    }

    fn decode(page: &[u8]) -> Option<Header> {
        let (_, kind) = Fields(page).page_id()?;
        let mut fields = Fields(&page[PAGE_HEADER_BYTES..]);
        let magic = fields.u32()?;
        let version = fields.u32()?;
        let _address = fields.word()?;
        let _map_bytes = fields.word()?;

        let header = Header {
            version,
            free: Tree::decode(&mut fields)?,
            main: Tree::decode(&mut fields)?,
            last_page: fields.word()?,
            commit: fields.word()?,
        };
        let is_valid = kind == META && magic == MAGIC && PAGE_SIZES.contains(&header.page_bytes());
        is_valid.then_some(header)
    }

    pub(in crate::store) fn page_bytes(&self) -> u32 {
        self.free.page_bytes
    }
}

fn foreign(file: &PageFile<'_>) -> StoreError {
    let what = format!(
        "{} cannot be opened on this board. It was created with another word size (32 or 64 bits) \
         or LMDB version. Clear the data directory and join the cluster again, or restore a \
         snapshot",
        file.path.display()
    );
    StoreError::Foreign { what }
}
