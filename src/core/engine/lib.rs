//! The *engine*: one member of a cluster, as a function of the time and its inputs. This crate is
//! internal, and its API may change at any time.
//!
//! ```text
//!      a server: threads, sockets, clock          the simulator: a seed
//!                           \                       /
//!                          Engine::turn(now, inputs) -> outputs
//!
//!   requests ------------> +-------+ --events, &View--> +----------+
//!   reports of storage --> | spine |                    | policies |
//!   events of peers -----> +-------+ <---decisions----- +----------+
//!                              |
//!                              +--> storage jobs, messages, calls, responses, events
//! ```
//!
//! The crate has no clock, socket, thread or unseeded randomness, and clippy checks that.
//!
//! The *spine* is what every request needs: the turn, proposals, reads, storage and peer events.
//! Only the spine steps the *replica*, the Raft state machine, and queues output. A *policy* is any
//! other concern, such as quotas or autopilot. It keeps private state, reads the `View`, and
//! returns what should happen. No policy is visible outside this crate.
//!
//! Read it in this order:
//!
//! 1. `input` and `output`: what goes in and what comes out.
//! 2. `view`: the facts about this member.
//! 3. `spine`: one turn, and then its side of `requests`, `storage` and `peers`.
//! 4. `spine::failure`: damage and halting.
//! 5. `spine::policies`: where the policies' decisions are performed. `policy` lists them.
//! 6. `status`: what others can read.
//! 7. [`storage`]: the jobs that the engine requests, and [`boot`]: how a member starts.
//!
//! Invariants, besides those that `spine::invariants` asserts:
//!
//! - A write is acknowledged only after the WALs of a quorum have synced it. After a failed sync,
//!   this member acknowledges nothing.
//! - A turn never waits for the WAL or the database.
//! - `Options` bounds memory use, regardless of what clients do.

#![cfg_attr(not(test), forbid(clippy::disallowed_methods))]

pub mod boot;
mod clock;
mod input;
mod leases;
mod member_table;
mod members;
mod metrics;
pub mod options;
mod output;
mod policy;
pub mod remedy;
mod replica_options;
mod spine;
mod status;
pub mod storage;
mod view;
mod watches;

pub use self::input::{CallResult, Control, Inputs, Observations, Proposer, Request};
pub use self::member_table::{MemberInfo, MemberTable};
pub use self::members::{Members, command_name, describe_unreachable};
pub use self::metrics::{DiskLatency, MemberMetrics};
pub use self::output::{Applied, Call, Departure, EngineEvent, FatalError, Outputs, Work};
pub use self::policy::alarms::WHOLE_CLUSTER;
pub use self::policy::autopilot::{LEVEL as AUTOPILOT_LEVEL, REPLACE_AFTER_S};
pub use self::policy::conflicts::{DataStatement, Difference, choose_witnesses};
pub use self::policy::publisher::{UnsupportedLevel, check_level};
pub use self::policy::quotas::{StoreReport, needs_quota};
pub use self::policy::traces::SharedRecorder;
pub use self::spine::{Engine, PING_INTERVAL};
pub use self::status::{DataStatus, Status, StorageStatus};
pub use self::watches::{SharedEvent, WatchEvent, WatchMessage, WatchUpdate, Watches};
