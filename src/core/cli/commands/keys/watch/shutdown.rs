//! Lets running hooks exit before a stop signal ends `watch`.

use std::future::pending;
use std::process::{Command, ExitStatus};
use std::{io, thread};

use futures_lite::StreamExt as _;
use smol::lock::RwLock;
use solder_base::signal::within;

use crate::child::{self, Child};

/// Each running hook holds a read guard. A waiting writer keeps new hooks from starting.
static RUNNING: RwLock<()> = RwLock::new(());

/// Delays the effect of a stop signal until no hook runs. If that takes too long, this process
/// exits anyway, which aborts the hooks.
pub(super) fn catch_stop_signals() -> io::Result<()> {
    let mut signals = child::stop_signals()?;
    let exit = async move {
        if let Some(Ok(signal)) = signals.next().await {
            let _guard = within(child::STOP_TIME, RUNNING.write()).await;
            child::exit_by_signal(signal);
        }
    };

    // The main thread may be blocked in a write to standard output.
    thread::Builder::new().spawn(|| async_io::block_on(exit))?;
    Ok(())
}

/// Runs a hook. Never returns after a stop signal, because this process is about to exit.
pub(super) async fn run(command: &mut Command) -> io::Result<ExitStatus> {
    let signals = child::stop_signals()?;
    let guard = RUNNING.read().await;
    let exit = Child::spawn(command, None)?.wait(Some(&signals), pending()).await;
    drop(guard);

    if exit.was_signaled { pending().await } else { Ok(exit.status) }
}
