//! The names under which released programs may call some methods. Solder itself does not use them.

use std::time::Duration;

use super::error::Result;
use super::{Client, ClientError, Device, Endpoint, Stream, Turn, Watch};

#[doc(hidden)]
impl Client {
    pub fn impatient(&self) -> Client {
        self.failing_without_leader()
    }

    pub fn of(&self, endpoint: &Endpoint) -> Client {
        self.for_endpoint(endpoint)
    }

    pub fn moves(&self) -> u64 {
        self.failover_count()
    }

    pub async fn page(&self, method: &str, path: &str) -> Result<String> {
        self.request_text(method, path).await
    }

    pub async fn page_of_led(&self, method: &str, path: &str, timeout: Duration) -> Result<String> {
        self.request_text_with_failover(method, path, timeout).await
    }

    pub async fn led_stream(&self, path: &str, body: &[u8]) -> Result<Stream> {
        self.stream_requiring_leader(path, body).await
    }
}

#[doc(hidden)]
impl Device {
    pub async fn send(
        &self,
        method: &str,
        parameters: &[(&str, &str)],
        extra_time: Duration,
    ) -> Result<String> {
        self.request(method, parameters, extra_time).await.map_err(|fault| fault.error)
    }
}

#[doc(hidden)]
impl Turn<'_> {
    pub async fn elsewhere(&self) -> Result<()> {
        self.failed_over().await
    }
}

#[doc(hidden)]
impl<'a> Watch<'a> {
    pub fn patient(self, on_disconnect: fn(&ClientError)) -> Watch<'a> {
        self.retry_from_start(on_disconnect)
    }
}
