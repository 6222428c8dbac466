//! How a board without data becomes a member: `solder serve --discovery URL`.
//!
//! ```text
//!   no data --> make a key --> URL of a discovery service: which board has registered first?
//!                |                 this board:     it founds the cluster, alone, and waits for the others
//!                |                 another board:  that one, or any member that answers, admits this board
//!                |                 (registrations made without the secret do not count)
//!                |              URL of members: any of them admits this board
//!                +------------> certificate and id --> an empty store, which the leader fills
//!   data    --> none of this: the URL only says where members may be found again
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `url` | what a URL says |
//! | `service` | a discovery service, as a client sees it |
//! | `id` | ids for registration: made with the secret, so others cannot forge them |
//! | `turn` | what follows from the service's answer: which board founds, which ones ask others |
//! | `newcomer` | the whole way from no data to an id |
//! | `registering` | the part that uses a discovery service |
//! | `asking` | members, asked one after the other |
//! | `callers` | the addresses of members that try to reach a board which has lost its data |
//! | `origin` | what a board remembers before it is a member |
//! | `formation` | what the founder must remember until the cluster's data holds it |
//!
//! - Joining can be interrupted anywhere and started again: the key is made first and identifies the board, so it never joins as
//!   two members.
//! - Temporary trouble is waited out, with a log line now and then. Permanent trouble ends the join, with one line that says what
//!   to do.
//!
//! Not here: how a secret is proven (`peer`), and which boards are admitted (`member`).

mod asking;
mod callers;
mod formation;
mod id;
mod newcomer;
mod origin;
mod registering;
mod service;
mod turn;
mod url;

pub use self::{
    formation::Founding,
    id::id_of,
    newcomer::{Begun, Newcomer, begin},
    origin::Origin,
    turn::{Board, Registered, Turn, turn},
    url::{JoinUrl, Way},
};
