//! Boards that find each other with a URL instead of a member list, and the clusters that result.
//!
//! | Module | Subject |
//! |---|---|
//! | [`invitations`] | Joining an existing cluster with `solder invite` |
//! | [`forming`] | Forming a new cluster from a discovery URL |
//! | [`discovery`] | The discovery service, also with real etcd members |
//! | [`membership`] | Voters, offline boards, lost data, and TLS keys |
//! | [`network`] | Changing addresses, IPv6, mDNS and DNS |
//! | [`cluster_commands`] | Commands that reach all boards from any board |
//! | [`remote_access`] | Laptops and phones that connect over HTTPS |
//! | [`clocks`] | Clocks that are corrected after boot |
//! | [`sources`] | Watches on a learner when the member that relays entries to it fails |
//! | [`rolling_restarts`] | Requests to a learner while the voters restart cleanly |
//! | [`scale`] | The cost of large clusters |
//!
//! Most tests use [`fixture::LanFixture`], which gives each board its own network namespace. They
//! need root and `ip`.
//!
//! A *board* is a machine that runs a Solder server. It joins an existing cluster with an invite
//! URL, or forms a new cluster with other boards that have the same discovery URL. Only such
//! clusters issue their own certificates and choose their own voters. The tests of remote access
//! and clocks are here because they need that, or a separate machine for each board.

mod clocks;
mod cluster_commands;
mod discovery;
pub(crate) mod fixture;
mod forming;
mod invitations;
mod membership;
mod network;
mod remote_access;
mod rolling_restarts;
mod scale;
mod simulation;
mod sources;
