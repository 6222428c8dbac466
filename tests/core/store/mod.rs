//! The MVCC store, on LMDB and on a simulated database.

mod ahead;
mod bytes;
mod damage;
mod defragment;
mod lmdb;
mod model;
mod parts;
mod scripts;
