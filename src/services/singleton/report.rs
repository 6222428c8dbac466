//! Writes the keys from which other boards learn a singleton's state and address.
//!
//! The singleton works without these keys, and its user may lack the permission to write them, so
//! a failed write is only a warning. A key is written only when its value changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use solder_base::logging::hide_secrets;
use solder_base::types::Bytes;
use solder_cli_base::store;
use solder_client::client::{Client, ClientError};
use solder_client::rpc::{DeleteRangeRequest, PutRequest};
use solder_service_runtime::{Instance, SingletonHolder, SingletonKeys};

const NO_LEASE: i64 = 0;

pub(super) struct Reporter<'a> {
    client: &'a Client,
    keys: SingletonKeys<'a>,
    pub(super) board: String,
    /// The values that need no further attempt, because they were written or denied.
    settled: BTreeMap<Bytes, Vec<u8>>,
}

impl<'a> Reporter<'a> {
    pub(super) fn new(client: &'a Client, unit: &'a str, board: String) -> Self {
        Reporter { client, keys: SingletonKeys { unit }, board, settled: BTreeMap::new() }
    }

    /// Records that this board can run the singleton, and its last error, which may be empty.
    pub(super) async fn register(&mut self, error: &str) {
        let value = hide_secrets(error).as_bytes().to_vec();
        self.write(self.keys.board(&self.board), value, NO_LEASE).await;
    }

    pub(super) async fn unregister(&self) -> Result<(), ClientError> {
        let request =
            DeleteRangeRequest { key: self.keys.board(&self.board), ..Default::default() };
        self.client.delete_range(&request).await?;
        Ok(())
    }

    /// Publishes this board as the holder, and the singleton as a service.
    pub(super) async fn publish(&mut self, lease: i64, address: SocketAddr, is_running: bool) {
        let holder = SingletonHolder { board: self.board.clone(), is_running };
        let json = serde_json::to_vec(&holder).expect("strings and booleans always serialize");
        self.write(self.keys.holder(), json, lease).await;

        if let Some(id) = self.keys.instance() {
            self.write(id.key(&self.board), instance(address, is_running).to_json(), lease).await;
        }

        if is_running {
            self.register("").await;
        }
    }

    async fn write(&mut self, key: Bytes, value: Vec<u8>, lease: i64) {
        if self.settled.get(&key) == Some(&value) {
            return;
        }

        if let Err(error) = self.put_if_changed(&key, &value, lease).await {
            errln!("Warning: cannot write {}: {error}", key.escape_ascii());
            if !store::has_code(&error, ClientError::PERMISSION_DENIED) {
                // The write may have taken effect, so the stored value is unknown.
                self.settled.remove(&key);
                return;
            }
        }
        self.settled.insert(key, value);
    }

    async fn put_if_changed(
        &self,
        key: &Bytes,
        value: &[u8],
        lease: i64,
    ) -> Result<(), ClientError> {
        let stored = store::get(self.client, key, 0).await?;
        if stored.is_some_and(|stored| stored.value[..] == *value && stored.lease == lease) {
            return Ok(());
        }

        self.client.put(&PutRequest { lease, ..store::put_request(key.clone(), value) }).await?;
        Ok(())
    }
}

fn instance(address: SocketAddr, is_running: bool) -> Instance {
    let error = if is_running { "" } else { "the service is stopping or restarting" };
    Instance {
        addresses: vec![address.ip()],
        port: address.port(),
        healthy: is_running,
        error: error.to_owned(),
        singleton: true,
        ..Instance::default()
    }
}
