//! Announces this board by mDNS: through avahi if it is running, otherwise with a built-in responder.

use std::{cell::RefCell, time::Duration};

use async_io::Timer;
use futures_lite::future::{or, pending};
use log::Level;

use super::{Service, avahi::Avahi, responder::Responder};

/// How long to wait for avahi to restart, as it does during an upgrade. Two responders would steal each other's
/// packets.
const RESTART_MAX: Duration = Duration::from_secs(10);

/// The retry delay after a failure, which may be persistent.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Announces the service on the local network for as long as the future is polled.
pub async fn announce<T>(service: &Service) -> T {
    let (mut avahi, told) = (Avahi::default(), Told::default());
    loop {
        let ended = avahi.publish(service, &told).await;
        let pause = if ended.was_published { RESTART_MAX } else { Duration::ZERO };
        or(avahi.starts(), async {
            Timer::after(pause).await;
            answer(service, &ended.why, &told).await
        })
        .await;
    }
}

async fn answer<T>(service: &Service, why: &str, told: &Told) -> T {
    let _responder = loop {
        match Responder::start(service) {
            Ok(responder) => break responder,
            Err(error) => {
                told.say(Level::Warn, format!("boards cannot find this one by mDNS: {why}, and {error}"))
            }
        }
        Timer::after(AGAIN_AFTER).await;
    };
    told.say(
        Level::Info,
        format!("boards find this one by mDNS as {:?}, answered by Solder itself: {why}", service.name),
    );
    pending().await
}

/// The last logged message, so that it is not repeated.
#[derive(Default)]
pub(super) struct Told(RefCell<String>);

impl Told {
    pub(super) fn say(&self, level: Level, text: String) {
        if *self.0.borrow() != text {
            log::log!(level, "{text}");
            self.0.replace(text);
        }
    }
}
