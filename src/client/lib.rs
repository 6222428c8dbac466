//! A client for Solder: keys, locks, devices and services. Keys, leases and locks also work with
//! etcd.
//!
//! ```no_run
//! use solder_client::{Client, Error};
//!
//! async fn set_temperature() -> Result<(), Error> {
//!     let client = Client::connect("localhost:2379").await?;
//!     client.kv().put("heating/hall", "21").await?;
//!
//!     if let Some(entry) = client.kv().get("heating/hall").await? {
//!         println!("the hall is set to {}", entry.value_str()?);
//!     }
//!     Ok(())
//! }
//! # fn main() -> Result<(), Error> { smol::block_on(set_temperature()) }
//! ```
//!
//! The crate works with any async runtime, such as `#[tokio::main]` or `smol::block_on`, and builds
//! without the server. Clone the [`Client`] to use it in other tasks or threads.
//!
//! # Connecting
//!
//! A program on a board needs only `localhost`. For another machine, run
//! `solder access new app --token-file token --ca-file ca.crt` on a board, and copy both files:
//!
//! ```no_run
//! # use solder_client::{Client, Error};
//! # async fn example() -> Result<(), Error> {
//! let client = Client::builder()
//!     .token_file("token")
//!     .ca_file("ca.crt")
//!     .connect(["192.168.1.21", "192.168.1.22"])
//!     .await?;
//! # Ok(()) }
//! ```
//!
//! [`ClientBuilder`] also takes a token as text, a user's password, and timeouts.
//!
//! # Keys
//!
//! [`Kv`] reads and writes keys, one at a time or in a [`Transaction`]. To react to a setting,
//! follow it. A [`Follow`] reports the current values first, and then each change:
//!
//! ```no_run
//! # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
//! use solder_client::Change;
//!
//! let mut settings = client.kv().follow_prefix("heating/");
//! loop {
//!     match settings.next().await? {
//!         Change::Put(entry) => println!("{} is {}", entry.key_str()?, entry.value_str()?),
//!         Change::Delete(entry) => println!("{} was deleted", entry.key_str()?),
//!         Change::Synced => println!("all current values have arrived"),
//!     }
//! }
//! # }
//! ```
//!
//! # Devices
//!
//! [`Client::device`] switches, reads and follows a device of any board. A command returns once
//! that board has executed it, and [fails with a distinct error](Device#errors) if a limit or an
//! offline board prevents that.
//!
//! ```no_run
//! # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
//! use std::time::Duration;
//! use solder_client::DeviceEvent;
//!
//! let lamp = client.device("kitchen/lamp");
//! lamp.off().await?;
//!
//! let mut button = client.device("hall/button").follow();
//! loop {
//!     if button.next().await? == DeviceEvent::Pressed {
//!         lamp.on_for(Duration::from_secs(60)).await?;
//!     }
//! }
//! # }
//! ```
//!
//! A [state](DeviceState) has no value while its device has failed or is offline, so a program
//! cannot mistake an old reading for a current one.
//!
//! # Services
//!
//! A program is an instance of a service for as long as it keeps its [`Registration`]. The
//! registration renews itself, and moves to another board if its board fails.
//!
//! ```no_run
//! # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
//! let registration = client.services().register("web", 8080).await?;
//!
//! for broker in client.services().resolve("mqtt").await? {
//!     println!("a broker listens at {}", broker.address());
//! }
//!
//! registration.unregister().await?;
//! # Ok(()) }
//! ```
//!
//! To add tags, or to choose the address, use [`Services::register_with`]. To learn of changes, use
//! [`Services::follow`].
//!
//! # Leases and locks
//!
//! A key with a [`Lease`] is deleted when the program ends. A [`Lock`] has one holder at a time,
//! which makes that program the leader of all that use the lock. A background thread renews both
//! until they are dropped, even while the program is busy.
//!
//! ```no_run
//! # async fn run_pump() {}
//! # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
//! use std::time::Duration;
//!
//! let lease = client.lease(Duration::from_secs(10)).await?;
//! client.kv().put_with_lease("online/garden", "yes", &lease).await?;
//!
//! let lock = client.lock("pump", Duration::from_secs(10)).await?;
//! // Stop the work if the lock is lost. With Tokio, use `select!`.
//! let lost = async { eprintln!("{}", lock.lost().await) };
//! smol::future::or(lost, run_pump()).await;
//! lock.unlock().await?;
//! # Ok(()) }
//! ```
//!
//! # Outages
//!
//! Any board serves any request, so a program need not know which board is the leader. The cluster
//! needs a quorum: with three voters, it survives the loss of any one board.
//!
//! The client learns the other boards' addresses when it connects, and checks them every five
//! seconds. It moves to another board if its board fails, freezes or is cut off. Name several
//! boards if the program must also start while one is offline. Other boards require a token, so a
//! program that connects to `localhost` without one uses only its own board, and waits for that
//! board to return.
//!
//! - A call waits up to ten seconds for an election or a restart. It then fails with an error that
//!   [is transient](Error::is_transient). A read continues while its response keeps arriving.
//! - A write is never repeated if it may have taken effect, as when its board dies before
//!   responding. [`Error::may_have_applied`] is then true, and the program decides whether to send
//!   it again.
//! - Followers, a [`Lease`], a [`Registration`] and a waiting [`lock`](Client::lock) continue after
//!   an outage of any length. During it, their [`Health`] reports the error. They fail only if
//!   retrying cannot help, as with a revoked token or a cluster with another CA.
//! - A [`Lock`] that cannot be renewed is [lost](Lock::lost) before another client can get it.
//!
//! # etcd's API
//!
//! For history and administration, [`Client::call`] sends any request that [`rpc`] defines, and
//! [`Client::watch`] returns raw events.

pub mod client;
#[doc(hidden)]
pub mod internal;
pub mod rpc;

#[doc(inline)]
pub use self::client::{
    Change, Client, ClientBuilder, Entry, Error, Follow, Health, Kv, Lease, Lock, Transaction,
};
#[doc(inline)]
pub use self::client::{
    Device, DeviceEvent, DeviceEvents, DeviceHealth, DeviceKind, DeviceState, DeviceValue,
    Registration, Service, ServiceEvents, ServiceInstance, Services,
};

/// The shared types that appear in the signatures of [`client`] and [`rpc`].
pub mod types {
    pub use solder_client_base::types::{Bytes, NodeId};
}

/// The TLS types that [`client::Security::new`] takes.
pub mod tls {
    pub use solder_client_base::tls::{ClientCertificate, Trust};
}
