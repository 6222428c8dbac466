//! Tests of deletes that cover tens of thousands of keys, on a real server.
//!
//! The server applies such a delete in several parts, and flushes each part to its database, to
//! limit its memory use. For clients, the delete must still be atomic: it takes one revision, and a
//! read sees either all of the keys or none.

mod interrupted;
mod keys;
mod memory;
mod sampler;
