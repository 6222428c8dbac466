//! An in-memory database for tests. It keeps what was committed and loses everything else. Tests
//! can make it report a full disk or an I/O error, and can damage it.
//!
//! A handle is cheap to clone, and all clones are one database. To simulate a crash, drop the store
//! and open another one with a handle: commits are atomic, so exactly the committed data is left.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use fastrand::Rng;
use solder_mvcc::store::{
    Backend, CheckSource, CopyCheck, Edit, Inspection, Row, RowVisitor, Rows, Snapshot, StoreError,
    Table, Transaction, TxnBody, Usage,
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

#[derive(Clone, Default)]
struct Inner {
    tables: Tables,
    fault: Option<Fault>,
    is_unreadable: bool,
    has_set_aside: bool,
}

impl Inner {
    fn check_readable(&self) -> Result<(), StoreError> {
        if self.is_unreadable {
            Err(StoreError::Corrupt { what: "injected fault".into() })
        } else {
            Ok(())
        }
    }

    fn check_writable(&self) -> Result<(), StoreError> {
        self.fault.map_or(Ok(()), |fault| Err(fault.error()))
    }
}

type Tables = [BTreeMap<Vec<u8>, Vec<u8>>; Table::Root as usize + 1];

impl SimBackend {
    pub fn new() -> SimBackend {
        SimBackend::default()
    }

    /// Another database with the current content of this one.
    pub fn copy(&self) -> SimBackend {
        let inner = Inner { fault: None, ..self.lock().clone() };
        SimBackend { inner: Arc::new(RwLock::new(inner)) }
    }

    /// Makes every commit fail in this way, until it is set again.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.lock().fault = fault;
    }

    /// Flips one bit in the key or the value of a random row. Like the other kinds of damage, it
    /// returns whether it has changed anything.
    pub fn flip_bit(&self, table: Table, rng: &mut Rng) -> bool {
        let rows = &mut self.lock().tables[table as usize];
        let Some(key) = rng.choice(rows.keys()).cloned() else { return false };
        let mut bytes = [key.clone(), rows.remove(&key).expect("it was just chosen")].concat();

        let index = rng.usize(..bytes.len());
        bytes[index] ^= 1 << rng.u8(..8);
        let value = bytes.split_off(key.len());
        rows.insert(bytes, value);
        true
    }

    /// Drops up to `count` adjacent rows, as a damaged page does.
    pub fn drop_rows(&self, table: Table, count: usize, rng: &mut Rng) -> bool {
        let rows = &mut self.lock().tables[table as usize];
        let Some(first) = rng.choice(rows.keys()).cloned() else { return false };

        let rest = rows.split_off(&first);
        rows.extend(rest.into_iter().skip(count));
        count > 0
    }

    /// Reverts a table to its rows in `earlier`, a `copy` of this database.
    pub fn revert_table(&self, table: Table, earlier: &SimBackend) -> bool {
        let stale = earlier.lock().tables[table as usize].clone();
        let rows = &mut self.lock().tables[table as usize];
        std::mem::replace(rows, stale) != *rows
    }

    /// Makes reads and writes fail with `Corrupt`, until the database is replaced.
    pub fn make_unreadable(&self) {
        self.lock().is_unreadable = true;
    }

    fn lock(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().expect("not poisoned")
    }

    fn read_txn(&self) -> Result<SimReadTxn<'_>, StoreError> {
        let inner = self.inner.read().expect("not poisoned");
        inner.check_readable()?;
        Ok(SimReadTxn { inner })
    }
}

impl Backend for SimBackend {
    fn read(&self) -> Result<Box<dyn Snapshot + '_>, StoreError> {
        Ok(Box::new(self.read_txn()?))
    }

    fn inspect(&self, _: CheckSource) -> Result<Box<dyn Inspection + '_>, StoreError> {
        Ok(Box::new(self.read_txn()?))
    }

    fn write(&self, work: &mut TxnBody<'_>) -> Result<(), StoreError> {
        let mut inner = self.lock();
        inner.check_readable()?;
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
        let rows = inner.tables[..Table::ALL.len()].iter().flatten();
        let used_bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum();
        Ok(Usage {
            page_bytes: PAGE_BYTES,
            word_bits: usize::BITS,
            file_bytes: used_bytes,
            used_bytes,
            capacity_bytes: u64::MAX,
        })
    }

    fn make_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        let txn = self.read_txn()?;
        txn.inner.check_writable()?;
        check(&txn)
    }

    fn adopt_copy(&self, check: &mut CopyCheck<'_>) -> Result<(), StoreError> {
        check(&self.read_txn()?)
    }

    fn replace(&self, fill: &mut TxnBody<'_>) -> Result<(), StoreError> {
        let mut tables = Tables::default();
        fill(&mut SimWriteTxn { tables: &mut tables, undo: Vec::new() })?;

        let mut inner = self.lock();
        inner.check_writable()?;
        inner.has_set_aside |= inner.tables != Tables::default();
        inner.is_unreadable = false;
        inner.tables = tables;
        Ok(())
    }

    fn has_set_aside(&self) -> bool {
        self.lock().has_set_aside
    }

    fn discard_set_aside(&self) -> Result<(), StoreError> {
        self.lock().has_set_aside = false;
        Ok(())
    }

    fn erase(&self) -> Result<(), StoreError> {
        self.make_unreadable();
        self.lock().tables = Tables::default();
        Ok(())
    }
}

impl Inspection for SimReadTxn<'_> {
    fn check_file(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn visit(
        &self,
        table: Table,
        from: &[u8],
        visitor: &mut RowVisitor<'_>,
    ) -> Result<(), StoreError> {
        for row in self.scan(table, from)? {
            let (key, value) = row?;
            if visitor(key, value)?.is_break() {
                break;
            }
        }
        Ok(())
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
    fn page_bytes(&self) -> Result<u32, StoreError> {
        Ok(PAGE_BYTES)
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.set(table, key, Some(value));
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.set(table, key, None);
        Ok(())
    }

    fn edit(
        &mut self,
        table: Table,
        from: &[u8],
        editor: &mut RowVisitor<'_, Edit>,
    ) -> Result<(), StoreError> {
        let mut next = from.to_vec();
        while let Some((key, value)) = self.seek(table, &next)? {
            next = key.to_vec();
            match editor(key, value)? {
                Edit::Keep => {}
                Edit::Replace(value) => self.set(table, &next, Some(&value)),
                Edit::Delete => self.set(table, &next, None),
                Edit::Stop => break,
            }
            next.push(0);
        }
        Ok(())
    }

    fn clear(&mut self, table: Table) -> Result<(), StoreError> {
        for (key, value) in std::mem::take(&mut self.tables[table as usize]) {
            self.undo.push((table, key, Some(value)));
        }
        Ok(())
    }
}
