//! Starts and stops instances, so that the monitor has exactly those that the ledger counts.

use std::sync::Arc;

use futures_lite::future::yield_now;
use solder_client::rpc::conditions::SERVICES_SKIPPED;

use super::{INSTANCES_MAX, ServiceAgent};
use crate::Service;
use crate::budget::service_bytes;

/// How many skipped instances the status names, so that the message fits on a line or two.
const NAMED_MAX: usize = 5;

impl ServiceAgent {
    pub(super) fn start(&mut self, service: Arc<Service>, bytes: usize) {
        self.ledger.charge(&service.id.id, bytes);
        self.monitor.insert(service);
    }

    pub(super) fn stop(&mut self, id: &str) {
        self.ledger.release(id);
        self.monitor.remove(id);
    }

    /// Adds an instance from a file. A large instance is left to `start_skipped`, so that it cannot
    /// displace many small instances that come later in the files.
    pub(super) fn start_or_skip(&mut self, service: Arc<Service>) {
        let bytes = service_bytes(&service);
        let is_small = bytes <= self.ledger.budget.share_bytes() / INSTANCES_MAX;

        if is_small && self.ledger.fits(&service.id.id, bytes) {
            self.start(service, bytes);
        } else {
            self.ledger.skip(service, bytes);
        }
    }

    /// Starts the skipped instances that fit now, and reports the others.
    pub(super) async fn start_skipped(&mut self) {
        if !self.ledger.has_changed {
            return;
        }

        while let Some(skipped) = self.ledger.next_to_start() {
            let id = &skipped.id.id;
            match skipped.configured.or_else(|| self.persistence.load(id).map(Arc::new)) {
                Some(service) => self.start(service, skipped.bytes),
                None => self.ledger.unskip(id),
            }
            yield_now().await;
        }

        self.ledger.has_changed = false;
        self.report_skipped();
    }

    fn report_skipped(&self) {
        let skipped = self.ledger.skipped();
        if skipped.is_empty() {
            self.cluster.clear(SERVICES_SKIPPED);
            return;
        }

        let named: Vec<_> = skipped.keys().take(NAMED_MAX).map(String::as_str).collect();
        let mut names = named.join(", ");
        if skipped.len() > NAMED_MAX {
            names = format!("{names} and {} more", skipped.len() - NAMED_MAX);
        }

        let budget = self.ledger.budget;
        let details =
            format!("the services need more memory than {budget} allows, so Solder skips {names}");
        let fix = format!(
            "remove services or their tags and checks, or set catalog-bytes-max to {}MiB and \
             restart Solder",
            self.ledger.needed().mebibytes()
        );
        self.cluster.report(SERVICES_SKIPPED.with(details, fix));
    }
}
