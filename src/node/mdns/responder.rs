//! The built-in mDNS responder, used when avahi is not running.

use std::time::Duration;

use mdns_sd::{Error, IfKind, ServiceDaemon, ServiceInfo};

use super::{MdnsService, SERVICE_TYPE};

/// How long to wait for a goodbye packet to be sent on each interface. This is enough unless the
/// board is busy.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(100);

/// A thread that answers queries until this is dropped.
pub(super) struct Responder(ServiceDaemon);

impl Responder {
    /// Starts the responder. It probes the service and host names before using them (RFC 6762,
    /// 8.1), and picks different names if another machine has them.
    pub(super) fn start(service: &MdnsService) -> Result<Responder, Error> {
        let (service_type, host) =
            (format!("{SERVICE_TYPE}.local."), format!("{}.local.", service.host));
        let record = ServiceInfo::new(&service_type, &service.name, &host, "", service.port, None)?
            .enable_addr_auto();
        let responder = Responder(ServiceDaemon::new()?);
        responder.0.disable_interface(vec![IfKind::LoopbackV4, IfKind::LoopbackV6])?;
        responder.0.register(record)?;
        Ok(responder)
    }
}

/// Tells other machines to forget the service.
impl Drop for Responder {
    fn drop(&mut self) {
        if let Ok(stopped) = self.0.shutdown() {
            let _ = stopped.recv_timeout(GOODBYE_TIMEOUT);
        }
    }
}
