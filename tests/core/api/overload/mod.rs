//! A server under overload, from clients that are slow, too many, or send oversized requests.
//!
//! Each test starts its own server and a [`Monitor`](monitor::Monitor), and then applies the load.
//! The monitor checks that the server stays within a memory limit and still serves a normal client.

mod large_values;
mod monitor;
mod oversized_requests;
mod slow_clients;

use std::net::{SocketAddr, TcpStream};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use test_support::client::{b64, prefix_end};
use test_support::http::{Connection, Request};

/// The memory of a server with a few active clients, including what the allocator keeps.
const BASE_MEMORY_BYTES: u64 = 12 << 20;

/// Makes the overload tests run one at a time. In parallel, they would starve each other of CPU.
fn lock_out_other_overload_tests() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

fn connect(address: SocketAddr, timeout: Duration) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(timeout)).unwrap();
    socket.set_write_timeout(Some(timeout)).unwrap();
    socket
}

/// Returns the fields of a request that select all keys with this prefix.
fn prefix_range(prefix: &[u8]) -> Value {
    json!({"key": b64(prefix), "range_end": b64(&prefix_end(prefix))})
}

/// Sends a request, and returns the connection without reading the response.
fn post_without_reading(mut connection: Connection, path: &str, body: &Value) -> Connection {
    connection.write_request(&Request::post(path, body.to_string().as_bytes())).unwrap();
    connection
}
