//! Variants of a client, and requests outside etcd's API.

use std::time::Duration;

use super::{Fault, RawListing};
use crate::client::{
    Client, Device, Endpoint, Options, REQUIRE_LEADER, Result, RetryPolicy, Services, Stream,
};

#[doc(hidden)]
impl Client {
    /// Returns a client with the same options whose calls fail immediately if the member knows of
    /// no leader.
    pub fn failing_without_leader(&self) -> Client {
        Client::new(self.current_options()).requiring_leader()
    }

    /// Returns a client with the same options that uses only this endpoint.
    pub fn for_endpoint(&self, endpoint: &Endpoint) -> Client {
        let options = Options { endpoints: vec![endpoint.clone()], ..self.options().clone() };
        let mut client = Client::new(options);
        client.mode.requires_leader = self.mode.requires_leader;
        client
    }

    /// Allows extra time for large requests and responses, so that they also get through a slow
    /// link.
    pub fn for_bulk_transfers(self) -> Client {
        self.with_mode(|mode| mode.is_bulk = true)
    }

    /// Asks the server to trace all later KV calls, and passes each timeline to `tracer`.
    pub fn trace_with(&self, tracer: fn(&str)) {
        self.shared.tracer.get_or_init(|| tracer);
    }

    /// The number of failovers: how often the preferred endpoint has changed.
    pub fn failover_count(&self) -> u64 {
        self.pool().failovers()
    }

    /// Requests a plain HTTP path from the first reachable endpoint. Never retries, because it may
    /// have side effects.
    pub async fn request_text(&self, method: &str, path: &str) -> Result<String> {
        let timeout = self.options().command_timeout;
        let response = self.fetch_text(method, path, &[], timeout, RetryPolicy::Never).await;
        response.map_err(|fault| fault.error)
    }

    /// Like `request_text`, but fails over after errors such as a missing leader. `timeout` is the
    /// timeout per endpoint. A GET is retried after any transient error. Other methods are retried
    /// only if the server rejected the request as unavailable.
    pub async fn request_text_with_failover(
        &self,
        method: &str,
        path: &str,
        timeout: Duration,
    ) -> Result<String> {
        let retry =
            if method == "GET" { RetryPolicy::IfTransient } else { RetryPolicy::IfUnavailable };
        self.fetch_text(method, path, &[], timeout, retry).await.map_err(|fault| fault.error)
    }

    /// Returns the certificate chain of the first reachable endpoint, in DER.
    pub async fn certificates(&self) -> Result<Vec<Vec<u8>>> {
        self.peer_certificates().await
    }

    /// Opens a stream that ends when the member loses its leader, so that the caller can fail over.
    pub async fn stream_requiring_leader(&self, path: &str, body: &[u8]) -> Result<Stream> {
        self.stream_with(path, &[REQUIRE_LEADER], body).await
    }

    /// Returns the body of `GET /devices`.
    pub async fn get_devices(&self) -> Result<String> {
        self.read_all_states().await
    }
}

#[doc(hidden)]
impl Device {
    /// Returns the body of `GET /devices/BOARD/NAME`.
    pub async fn get(&self) -> Result<String> {
        self.read_state().await
    }

    /// Sends a command or withdraws it, and returns the body of the response.
    pub async fn request(
        &self,
        method: &str,
        parameters: &[(&str, &str)],
        extra_time: Duration,
    ) -> Result<String, Fault> {
        self.send(method, parameters, extra_time).await
    }
}

#[doc(hidden)]
impl Services {
    /// Lists one service, whose name must be valid and in lower case, or all services.
    pub async fn list(&self, service: Option<&str>) -> Result<RawListing> {
        self.read_listing(service).await
    }
}
