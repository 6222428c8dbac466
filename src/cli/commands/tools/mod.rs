//! Tools that are built on the client: templates, mirrors, job queues and the demo.

pub(crate) mod demo;
#[path = "../../../tools/mirror/mod.rs"]
pub(crate) mod mirror;
#[path = "../../../tools/queue/mod.rs"]
pub(crate) mod queue;
#[path = "../../../tools/render/mod.rs"]
pub(crate) mod render;
