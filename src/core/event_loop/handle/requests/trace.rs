//! The client's side of a trace. The engine records it.

use std::rc::Rc;
use std::time::Instant;

use solder_engine::SharedRecorder;

use crate::handle::EngineHandle;

/// The trace of one request. Dropping it ends the recording.
pub struct Trace {
    engine: Rc<EngineHandle>,
    recorder: SharedRecorder,
}

impl Trace {
    /// Starts a trace. Returns `None` if too many requests are being traced.
    pub fn start(engine: &Rc<EngineHandle>) -> Option<Trace> {
        let recorder = engine.with_engine(|engine| engine.start_trace(Instant::now()))?;
        Some(Trace { engine: engine.clone(), recorder })
    }

    /// Calls `poll`, which polls the request's handler, and traces the proposals and reads that it
    /// submits.
    pub fn record<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.engine.polled_trace.replace(Some(self.recorder.clone()));
        let polled = poll();
        self.engine.polled_trace.take();
        polled
    }

    /// Ends the timeline with the response, and returns its lines. The last line names the slowest
    /// stage.
    pub fn finish(&self, is_ok: bool) -> Vec<String> {
        self.engine.with_engine(|engine| engine.finish_trace(Instant::now(), &self.recorder, is_ok))
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.engine.with_engine(|engine| engine.drop_trace(&self.recorder));
    }
}
