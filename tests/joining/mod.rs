//! Tests boards that become one cluster with the help of a URL. Each board is a real process with
//! its own network card, address and host name.
//!
//! ```text
//!   together  N boards with one discovery URL; in any order, killed, restarted and cut off meanwhile
//!   founder   the same, but the board that founds the cluster dies at each step
//!   invited   one board that ran alone, and the others with the URL that it prints
//!   crowd     many boards that join later, and the time that it takes
//!   voters    how many boards vote, and from when on
//!   losses    voters that die, come back, come back without their data; boards that were off for long
//!   moves     addresses change: of one board, of the leader, of all
//!   dhcp      addresses change between an invitation and its use
//!   clocks    clocks are corrected after the boot
//!   again     boards that come back with their keys and without their data
//!   renamed   boards and devices with other names than before
//!   replaced  boards that take the place of a dead one
//!   refused   URLs that do not admit a board, or not yet
//!   distrust  URLs with hosts of other clusters
//!   hosts     the hosts of a discovery URL; strangers that use its token; boards that have data of another cluster
//!   uses      how the uses of a token are counted; newcomers that ask again, or send invalid requests
//!   admission boards that ask at the same moment; which members can admit boards after others are lost
//!   inviting  the inviting board: several invitations at once, its port taken
//!   renewal   boards renew their keys
//!   restored  a lost cluster, restored from a snapshot, with its CA's key and without
//!   any_board commands about the whole cluster, on boards that serve only local clients
//!   laptop    a machine that is no board, by https
//!   nearby    members found by multicast DNS
//!   services  services that are found by their names
//!   dns       the DNS server, and DNS-SD
//!   networks  a board in several networks; IPv6 alone
//!   waiting   what a board answers until it is admitted
//!   etcds     real etcd members, which use a token of the same discovery service
//!   sources   learners whose sources are killed and stopped
//!   scale     what clusters of different sizes cost; run by hand
//!                 |
//!                 v
//!   judge     one cluster, all members in it, an odd number of voters, all data, equal hashes, all serve
//! ```
//!
//! `discovery` tests the discovery service on loopback, and `simulation` tests its protocol without
//! processes.
//!
//! The other tests need root and `ip`, and are skipped otherwise. `SEED=..` repeats the same steps
//! (their timing, and so the result, may differ), and `ROUNDS=..` is for long runs.

mod admission;
mod again;
mod any_board;
mod clocks;
mod crowd;
mod dhcp;
mod discovery;
mod distrust;
mod dns;
mod etcds;
mod founder;
mod hosts;
mod invited;
mod inviting;
mod judge;
mod laptop;
mod losses;
mod moves;
mod nearby;
mod networks;
mod refused;
mod renamed;
mod renewal;
mod replaced;
mod restored;
mod rolling_restarts;
mod scale;
mod services;
mod site;
mod sources;
mod together;
mod uses;
mod voters;
mod waiting;
mod writer;

use test_support::random::{env_number, seed};
use test_support::skip::print_uncaptured;

/// The seeds of a randomized test. Before each one is used, the command that repeats it is printed.
fn seeds(test: &str, rounds: u64) -> impl Iterator<Item = u64> {
    let first = seed();
    let seeds = first..first + env_number("ROUNDS").unwrap_or(rounds);
    let test = test.to_owned();
    seeds.inspect(move |seed| {
        print_uncaptured(&format!(
            "{test}: again with SEED={seed} ROUNDS=1 cargo test --test integration {test}"
        ))
    })
}
