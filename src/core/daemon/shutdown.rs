//! The one way in which a serving member ends, whether it is asked to stop or has failed.
//!
//! ```text
//!   stop signal --+                          +--> requests finish --> the member flushes --> exit
//!                 +--> outputs become safe --+
//!   fatal error --+                          +--> exit, or wait for the operator
//! ```
//!
//! A process that has crashed cannot run this code. It executes `solder fail-safe` instead.

use std::cell::Cell;
use std::rc::Rc;

use futures_lite::future;
use solder_base::blocking::unblock;
use solder_base::signal::returning;
use solder_config::Settings;
use solder_datadir::offline::Departure;
use solder_engine::FatalError;

use super::component::{self, Components, Running};
use super::signals::{self, StopSignal};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Signal,
    /// The engine has ended, so no request can finish.
    FatalError,
}

/// Connects the task that owns the extensions with the caller of the engine.
#[derive(Clone)]
pub(super) struct Shutdown {
    engine_failed: StopSignal,
    extensions_stopped: StopSignal,
    was_removed: Rc<Cell<bool>>,
}

impl Shutdown {
    pub(super) fn new() -> Shutdown {
        Shutdown {
            engine_failed: StopSignal::new(),
            extensions_stopped: StopSignal::new(),
            was_removed: Rc::default(),
        }
    }

    /// Waits until the server must end. The caller must then call `stop_extensions`.
    pub(super) async fn requested(&self) -> Cause {
        let signal = returning(signals::wait_for_termination(), Cause::Signal);
        let failure = returning(self.engine_failed.clone().triggered(), Cause::FatalError);
        future::or(signal, failure).await
    }

    /// Lets the extensions make their outputs safe, and then lets `fail` return.
    pub(super) async fn stop_extensions(
        &self,
        extensions: &mut [Box<dyn Running>],
        settings: &Settings,
    ) {
        for extension in extensions {
            extension.stop(settings).await;
            if self.was_removed.get() {
                extension.leave(settings).await;
            }
        }
        self.extensions_stopped.trigger();
    }

    /// Reports that the engine has failed, and waits until the extensions have stopped.
    pub(super) async fn fail(
        &self,
        error: &FatalError,
        settings: &Settings,
        components: Components,
    ) {
        self.was_removed.set(error.is_removal);
        self.engine_failed.trigger();

        // Keep the outputs from resuming at the next start, until the cluster accepts this board.
        if error.is_permanent {
            component::set_rejected(components, settings, true).await;
        }
        if error.is_removal {
            let data_dir = settings.data_dir.clone();
            unblock(move || Departure::record_removal(&data_dir)).await;
        }

        self.extensions_stopped.clone().triggered().await;
    }
}
