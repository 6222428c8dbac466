//! The new board's side of joining: `solder serve --discovery URL`.
//!
//! ```text
//!   no data --> make a key --> URL of a discovery service: which board has registered first?
//!                |                 this board:     it founds the cluster, alone, and waits for the others
//!                |                 another board:  that one, or any member that answers, admits this board
//!                |                 (registrations made without the secret do not count)
//!                |              URL of members: any of them admits this board
//!                +------------> certificate and id --> an empty store, which the leader fills
//!   data    --> no join: the URL only gives hints for finding members
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `url` | parsing of join URLs |
//! | `discovery_client` | the client for a discovery service |
//! | `registration_id` | registration IDs, derived from the secret so that others cannot forge them |
//! | `decision` | the decision, from the list of registrations, whether to found the cluster or join it |
//! | `retry` | the retry loop that runs until the board has a member ID |
//! | `discovery` | joining through a discovery service |
//! | `search` | join requests to candidate members |
//! | `callers` | the addresses of members that try to reach a board that has lost its data |
//! | `origin` | the state that a board persists before it is a member |
//! | `founder` | the state that the founder persists until it is in the store |
//! | `error` | the errors that end a join |
//!
//! - Joining can be interrupted at any point and restarted. The key is created first and identifies
//!   the board, so a board never joins as two members.
//! - Transient errors are retried, with an occasional warning. A permanent error ends the join with
//!   one line that says what to do.

pub(super) mod callers;
pub(super) mod decision;
pub(super) mod discovery;
pub(super) mod discovery_client;
pub(super) mod error;
pub(super) mod founder;
pub(super) mod origin;
pub(super) mod registration_id;
pub(super) mod retry;
pub(super) mod search;
pub(super) mod url;
