//! The client's side of a trace. `policy::traces` records it.

use std::rc::Rc;

use crate::engine::Engine;
use crate::engine::policy::traces::SharedRecorder;

/// The trace of one request. Dropping it ends the recording.
pub struct Trace {
    engine: Rc<Engine>,
    recorder: SharedRecorder,
}

impl Trace {
    /// Starts a trace. Returns `None` if too many requests are being traced.
    pub(crate) fn start(engine: &Rc<Engine>) -> Option<Trace> {
        let recorder = engine.with_policies(|policies, view| policies.traces.start(view))?;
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
        self.recorder.borrow_mut().finish(&self.engine.view(), is_ok)
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.engine.policies_mut().traces.end(&self.recorder);
    }
}
