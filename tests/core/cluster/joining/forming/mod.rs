//! Boards that form a new cluster from one discovery URL.
//!
//! Each board registers with the discovery service. The first board to register is the *founder*:
//! it creates the cluster and admits the others. The cluster accepts no writes until it has as many
//! members as the URL was created for.

mod cloned_boards;
mod discovery_urls;
mod founder_failures;
mod missing_board;
mod random_faults;
