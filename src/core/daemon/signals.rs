//! Handles the signals that would end the server, and tells tasks to stop.
//!
//! SIGHUP requests a reload instead. Every other such signal acts like SIGTERM, unless it reports a
//! crash. `solder serve` has a separate handler for crashes.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::{future, mem, ptr};

use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use futures_lite::future::poll_once;
use smol::channel::{Receiver, Sender, bounded};

/// The last signal that was turned into SIGTERM, or 0.
static FORWARDED: AtomicI32 = AtomicI32::new(0);

/// A SIGHUP has arrived since the process started.
static HAS_HANGUP: AtomicBool = AtomicBool::new(false);

/// The signals besides SIGTERM and SIGINT that stop the server.
fn other_stop_signals() -> impl Iterator<Item = c_int> {
    let named = [
        libc::SIGQUIT,
        libc::SIGUSR1,
        libc::SIGUSR2,
        libc::SIGALRM,
        libc::SIGSTKFLT,
        libc::SIGXCPU,
        libc::SIGXFSZ,
        libc::SIGVTALRM,
        libc::SIGPROF,
        libc::SIGIO,
        libc::SIGPWR,
    ];
    named.into_iter().chain(libc::SIGRTMIN()..=libc::SIGRTMAX())
}

/// Installs the handlers. Until `wait_for_termination` runs, SIGTERM ends the process immediately.
pub(super) fn init() {
    remember_hangups();

    for signal in other_stop_signals() {
        // Ignored signals stay ignored, except SIGQUIT, which shells ignore in all background jobs.
        if signal == libc::SIGQUIT || has_default_action(signal) {
            // SAFETY: the handler only calls async-signal-safe functions.
            unsafe { set_handler(signal, forward_as_sigterm) };
        }
    }
}

/// Keeps a SIGHUP for later, until the server can reload. This also applies under `nohup`.
pub fn remember_hangups() {
    // SAFETY: the handler only stores to an atomic.
    unsafe { set_handler(libc::SIGHUP, record_hangup) };
}

extern "C" fn record_hangup(_: c_int) {
    HAS_HANGUP.store(true, Ordering::SeqCst);
}

/// Keeps stop signals from interrupting this process. Its children are not affected.
pub fn discard_stop_signals() {
    for signal in other_stop_signals().chain([libc::SIGTERM, libc::SIGINT, libc::SIGHUP]) {
        // SAFETY: the handler does nothing.
        unsafe { set_handler(signal, discard) };
    }
}

extern "C" fn discard(_: c_int) {}

extern "C" fn forward_as_sigterm(signal: c_int) {
    FORWARDED.store(signal, Ordering::SeqCst);
    // SAFETY: these calls take no pointers. They cannot fail, so they leave `errno` unchanged.
    unsafe { libc::kill(libc::getpid(), libc::SIGTERM) };
}

/// Installs a handler, which runs with all signals blocked, and even after a stack overflow.
///
/// # Safety
///
/// The handler must be async-signal-safe.
pub unsafe fn set_handler(signal: c_int, handler: extern "C" fn(c_int)) {
    // SAFETY: all zeros are a valid `sigaction`, and the old action may be null.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handler as libc::sighandler_t;
        action.sa_flags = libc::SA_RESTART | libc::SA_ONSTACK;
        libc::sigfillset(&raw mut action.sa_mask);
        // This fails only for a signal that an emulator reserves for itself.
        libc::sigaction(signal, &raw const action, ptr::null_mut());
    }
}

fn has_default_action(signal: c_int) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call changes nothing.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        let status = libc::sigaction(signal, ptr::null(), &raw mut action);
        status == 0 && action.sa_sigaction == libc::SIG_DFL
    }
}

/// Returns when the process is asked to end: SIGTERM, or SIGINT from a terminal.
pub(super) async fn wait_for_termination() {
    let signal = match Signals::new([Signal::Term, Signal::Int]) {
        Ok(mut signals) => signals.next().await,
        Err(error) => {
            log::warn!(
                "cannot listen for signals: {error}. SIGTERM will end the process without a clean \
                 shutdown"
            );
            future::pending().await
        }
    };

    match FORWARDED.load(Ordering::SeqCst) {
        0 => log::debug!("signal {signal:?}"),
        number => log::warn!("stopping because of signal {number}"),
    }
}

/// The SIGHUPs that this process receives.
pub(super) struct Hangups {
    signals: Option<Signals>,
    /// A signal arrived before `listen`, and `next` has not reported it yet.
    has_early_signal: bool,
}

impl Hangups {
    pub(super) fn listen() -> Hangups {
        let signals = Signals::new([Signal::Hup]);
        if let Err(error) = &signals {
            log::warn!("cannot listen for signals: {error}. SIGHUP will not reload the server");
        }
        Hangups { signals: signals.ok(), has_early_signal: HAS_HANGUP.load(Ordering::SeqCst) }
    }

    /// Waits for a signal. All signals since the last call count as one. Cancel-safe.
    pub(super) async fn next(&mut self) {
        let Some(signals) = &mut self.signals else { return future::pending().await };

        if !mem::take(&mut self.has_early_signal) {
            signals.next().await;
        }
        while let Some(Some(Ok(_))) = poll_once(signals.next()).await {}
    }
}

/// Tells several tasks to stop.
#[derive(Clone)]
pub(super) struct StopSignal {
    sender: Sender<()>,
    receiver: Receiver<()>,
}

impl StopSignal {
    pub(super) fn new() -> StopSignal {
        let (sender, receiver) = bounded(1);
        StopSignal { sender, receiver }
    }

    pub(super) fn trigger(&self) {
        self.sender.close();
    }

    /// Returns once `trigger` has closed the channel. Nothing is ever sent on it.
    pub(super) async fn triggered(self) {
        let _ = self.receiver.recv().await;
    }
}
