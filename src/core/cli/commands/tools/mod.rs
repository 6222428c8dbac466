//! Tools that are built on the client: templates, mirrors, job queues and the demo.

pub(crate) mod demo;
pub(crate) mod mirror;
pub(crate) mod queue;
pub(crate) mod render;
