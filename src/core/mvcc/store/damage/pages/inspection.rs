//! The `Inspection`s of an LMDB file, which never call LMDB.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use super::header::Header;
use super::page_file::{PageFile, open_direct};
use super::page_usage::{PageUsage, read_trees};
use super::tree_reader::TreeReader;
use crate::store::lmdb::{EnvGuard, Lmdb, NOT_POISONED, ReadGuard, TxnLock, io_error};
use crate::store::{CheckSource, Inspection, RowVisitor, StoreError, Table};

/// Inspects the last commit of an open database.
pub(in crate::store) struct LiveInspection<'a> {
    header: Header,
    direct: Option<File>,
    lock: &'a TxnLock,
    _guard: ReadGuard<'a>,
    open: EnvGuard<'a>,
}

impl<'a> LiveInspection<'a> {
    pub(in crate::store) fn new(lmdb: &'a Lmdb, source: CheckSource) -> Result<Self, StoreError> {
        let open = lmdb.lock_shared()?;
        let guard = lmdb.txn_lock.read();
        let direct = if source == CheckSource::Disk { open_direct(&open.path) } else { None };
        let header = open.header();
        Ok(LiveInspection { header, direct, lock: &lmdb.txn_lock, _guard: guard, open })
    }

    fn file(&self) -> PageFile<'_> {
        PageFile { direct: self.direct.as_ref(), ..self.open.file() }
    }

    /// Reads the list of free pages only once for each commit, because it can be long.
    fn usage(&self) -> Result<Arc<PageUsage>, StoreError> {
        let mut usage = self.open.page_usage.lock().expect(NOT_POISONED);
        if usage.commit != self.header.commit {
            *usage = Arc::new(PageUsage::read(&self.file(), &self.header)?);
        }
        Ok(usage.clone())
    }
}

impl Inspection for LiveInspection<'_> {
    fn check_file(&self) -> Result<(), StoreError> {
        // A transaction in progress has checked the headers, and may be overwriting one of them.
        if let Some(_paused) = self.lock.try_pause_writes() {
            self.open.header().check_unchanged(&self.file())?;
        }

        if PageUsage::read(&self.file(), &self.header)? != *self.usage()? {
            return Err(self.file().damage("its list of tables or free pages changed"));
        }
        Ok(())
    }

    fn visit(
        &self,
        table: Table,
        from: &[u8],
        visitor: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError> {
        let usage = self.usage()?;
        let reader = TreeReader { file: &self.file(), header: &self.header, usage: Some(&usage) };

        // LMDB looks the table up in each transaction, and must find the tree that is visited here.
        if table != Table::Root && read_trees(&reader)? != usage.trees {
            return Err(self.file().damage("its list of tables changed"));
        }
        reader.visit(Some(table), &usage.trees[&table], from, visitor)
    }
}

/// Inspects a defragmented copy, as it is on the disk.
pub(in crate::store) struct CopyInspection {
    path: PathBuf,
    cached: File,
    direct: Option<File>,
}

impl CopyInspection {
    pub(in crate::store) fn open(path: PathBuf) -> Result<CopyInspection, StoreError> {
        let cached = File::open(&path).map_err(|error| io_error(&path, "cannot be read", error))?;
        Ok(CopyInspection { direct: open_direct(&path), cached, path })
    }

    fn file(&self) -> PageFile<'_> {
        PageFile { path: &self.path, cached: &self.cached, direct: self.direct.as_ref() }
    }
}

impl Inspection for CopyInspection {
    fn check_file(&self) -> Result<(), StoreError> {
        PageUsage::read(&self.file(), &Header::read(&self.file())?).map(drop)
    }

    fn visit(
        &self,
        table: Table,
        from: &[u8],
        visitor: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError> {
        let file = self.file();
        let header = Header::read(&file)?;
        let usage = PageUsage::read(&file, &header)?;

        let reader = TreeReader { file: &file, header: &header, usage: Some(&usage) };
        reader.visit(Some(table), &usage.trees[&table], from, visitor)
    }
}
