//! An in-memory database for tests. It keeps what was committed and loses everything else. Tests
//! can make it report a full disk or an I/O error.
//!
//! A handle is cheap to clone, and all clones are one database. To simulate a crash, drop the store
//! and open another one with a handle: commits are atomic, so exactly the committed data is left.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, RwLock, RwLockReadGuard};

use super::{
    Backend, CopyCheck, Row, Rows, Snapshot, StoreError, Table, Transaction, TxnBody, Usage,
};

const PAGE_BYTES: u32 = 4096;

/// Makes the next commits fail. They change nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The disk or the map is full.
    Full,
    /// A sync failed.
    Io,
}

#[derive(Clone, Default)]
pub struct SimBackend {
    inner: Arc<RwLock<Inner>>,
}

#[derive(Default)]
struct Inner {
    tables: Tables,
    fault: Option<Fault>,
}

type Tables = [BTreeMap<Vec<u8>, Vec<u8>>; Table::ALL.len()];

impl SimBackend {
    pub fn new() -> SimBackend {
        SimBackend::default()
    }

    /// Another database with the current content of this one.
    pub fn copy(&self) -> SimBackend {
        let tables = self.inner.read().expect("not poisoned").tables.clone();
        SimBackend { inner: Arc::new(RwLock::new(Inner { tables, fault: None })) }
    }

    /// Makes every commit fail in this way, until it is set again.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.inner.write().expect("not poisoned").fault = fault;
    }
}

impl Backend for SimBackend {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        Ok(Box::new(SimReadTxn { inner: self.inner.read().expect("not poisoned") }))
    }

    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError> {
        let mut inner = self.inner.write().expect("not poisoned");
        let fault = inner.fault;
        let mut txn = SimWriteTxn { tables: &mut inner.tables, undo: Vec::new() };
        let done = work(&mut txn).and_then(|()| fault.map_or(Ok(()), |fault| Err(fault.error())));
        if done.is_err() {
            txn.roll_back();
        }
        done
    }

    fn reserve_space(&self) -> Result<(), StoreError> {
        match self.inner.read().expect("not poisoned").fault {
            Some(fault @ Fault::Full) => Err(fault.error()),
            _ => Ok(()),
        }
    }

    fn usage(&self) -> Result<Usage, StoreError> {
        let inner = self.inner.read().expect("not poisoned");
        let rows = inner.tables.iter().flatten();
        let used_bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum();
        Ok(Usage {
            page_bytes: PAGE_BYTES,
            word_bits: usize::BITS,
            file_bytes: used_bytes,
            used_bytes,
            capacity_bytes: u64::MAX,
        })
    }

    fn make_copy(&self) -> Result<(), StoreError> {
        self.inner.read().expect("not poisoned").fault.map_or(Ok(()), |fault| Err(fault.error()))
    }

    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        check(&*self.read()?)
    }
}

impl Fault {
    fn error(self) -> StoreError {
        match self {
            Fault::Full => StoreError::Full { what: "injected fault".into() },
            Fault::Io => StoreError::Io {
                what: "injected fault".into(),
                error: io::Error::from(io::ErrorKind::Other),
            },
        }
    }
}

struct SimReadTxn<'a> {
    inner: RwLockReadGuard<'a, Inner>,
}

struct SimWriteTxn<'a> {
    tables: &'a mut Tables,
    /// The previous rows, to be restored from the end.
    undo: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>,
}

impl SimWriteTxn<'_> {
    fn set(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        let rows = &mut self.tables[table as usize];
        let before = match value {
            Some(value) => rows.insert(key.to_vec(), value.to_vec()),
            None => rows.remove(key),
        };
        self.undo.push((table, key.to_vec(), before));
    }

    fn roll_back(self) {
        for (table, key, before) in self.undo.into_iter().rev() {
            let rows = &mut self.tables[table as usize];
            match before {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
    }
}

trait HasTables {
    fn tables(&self) -> &Tables;
}

impl HasTables for SimReadTxn<'_> {
    fn tables(&self) -> &Tables {
        &self.inner.tables
    }
}

impl HasTables for SimWriteTxn<'_> {
    fn tables(&self) -> &Tables {
        self.tables
    }
}

fn row<'a>((key, value): (&'a Vec<u8>, &'a Vec<u8>)) -> Row<'a> {
    (key, value)
}

/// Both kinds of transaction read in the same way.
macro_rules! snapshot {
    ($view:ident) => {
        impl Snapshot for $view<'_> {
            fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
                Ok(self.tables()[table as usize].get(key).map(Vec::as_slice))
            }

            fn seek(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
                self.scan(table, key)?.next().transpose()
            }

            fn seek_before(&self, table: Table, key: &[u8]) -> Result<Option<Row<'_>>, StoreError> {
                let bounds = (Bound::Unbounded, Bound::Excluded(key));
                Ok(self.tables()[table as usize].range::<[u8], _>(bounds).next_back().map(row))
            }

            fn pages(&self, _: Table) -> Result<u64, StoreError> {
                Ok(0)
            }

            fn scan(&self, table: Table, key: &[u8]) -> Result<Rows<'_>, StoreError> {
                let bounds = (Bound::Included(key), Bound::Unbounded);
                Ok(Box::new(
                    self.tables()[table as usize]
                        .range::<[u8], _>(bounds)
                        .map(|found| Ok(row(found))),
                ))
            }
        }
    };
}

snapshot!(SimReadTxn);
snapshot!(SimWriteTxn);

impl Transaction for SimWriteTxn<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.set(table, key, Some(value));
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.set(table, key, None);
        Ok(())
    }

    fn clear(&mut self, table: Table) -> Result<(), StoreError> {
        for (key, value) in std::mem::take(&mut self.tables[table as usize]) {
            self.undo.push((table, key, Some(value)));
        }
        Ok(())
    }
}
