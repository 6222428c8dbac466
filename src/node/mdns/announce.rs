//! Announces this board by mDNS: through avahi if it is running, otherwise with a built-in
//! responder.

use std::cell::RefCell;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::{or, pending};
use log::Level;

use super::MdnsService;
use super::avahi::Avahi;
use super::responder::Responder;

/// How long to wait for avahi to restart, as it does during an upgrade. Two responders would steal
/// each other's packets.
const RESTART_GRACE: Duration = Duration::from_secs(10);

/// The retry delay after a failure, which may be persistent.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Announces the service on the local network for as long as the future is polled.
pub async fn announce<T>(service: &MdnsService) -> T {
    let (mut avahi, logger) = (Avahi::default(), DedupLog::default());
    loop {
        let stopped = avahi.publish(service, &logger).await;
        let pause = if stopped.was_published { RESTART_GRACE } else { Duration::ZERO };
        or(avahi.wait_for_start(), async {
            Timer::after(pause).await;
            run_responder(service, &stopped.reason, &logger).await
        })
        .await;
    }
}

async fn run_responder<T>(service: &MdnsService, reason: &str, logger: &DedupLog) -> T {
    let _responder = loop {
        match Responder::start(service) {
            Ok(responder) => break responder,
            Err(error) => logger.log(
                Level::Warn,
                format!(
                    "cannot announce this board by mDNS: {reason}, and the built-in responder failed: \
                     {error}"
                ),
            ),
        }
        Timer::after(RETRY_DELAY).await;
    };
    logger.log(
        Level::Info,
        format!(
            "announcing this board by mDNS as {:?} with the built-in responder, because {reason}",
            service.name
        ),
    );
    pending().await
}

/// The last logged message, so that it is not repeated.
#[derive(Default)]
pub(super) struct DedupLog(RefCell<String>);

impl DedupLog {
    pub(super) fn log(&self, level: Level, text: String) {
        if *self.0.borrow() != text {
            log::log!(level, "{text}");
            self.0.replace(text);
        }
    }
}
