//! Opens a data directory and starts the member.
//!
//! ```text
//!   open:  lock -> identity -> database -> WAL -> reconcile      blocks; nothing is started
//!   start: spawns the threads, and returns the future that runs the member
//! ```
//!
//! If power fails at any step, the next start resumes from the files on disk.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use futures_lite::future;
use solder_base::{
    logging,
    signal::Apart,
    types::{Bytes, ClusterId, ClusterRow, Command, MemberRow, Membership, NodeId},
};
use solder_core::{
    lease,
    replica::{Replica, boot},
    store::{Backend, Lmdb, Store, StoreError},
    wal::{self, Directory, Disk, Record, Recovered, Wal},
};

use super::{board_name, bootstrap::plain, force_new_cluster::refound};
use crate::{
    member::{
        board::{
            data_dir::{DataDir, Identity, claim, draw, has_data, io_error},
            ids::id_of,
            open_error::{OpenError, check_level},
            options::{AutoCompaction, Autopilot, DEFAULT_PEER_URL, Formation, Members, Options, Start},
        },
        engine::{
            client_urls,
            core::autopilot::now_s,
            event_loop::{self, Engine, Failure},
            handle::Member,
            leases::Leases,
            member_table::MemberTable,
            opened::Opened,
            replica_options::replica_options,
        },
        joining::{formation, relocation, tokens},
        requests::{key_checksum, leader_requests},
        threads::wal_thread::log_of,
        trust::ca_key,
    },
    peer::{BoardTls, Peers},
};

/// Locks the data directory and loads the member's state. Blocks.
pub fn open(options: Options) -> Result<Opened, OpenError> {
    claim(&options.data_dir)?.open(options)
}

impl DataDir {
    /// Runs `--force-new-cluster` if it is set, or finishes an interrupted run. `open` does this too, but the
    /// conversion can replace this board's keys, and the caller may need the new keys before `open`. Blocks. The
    /// directory must contain a member.
    pub fn refound(&self, options: &Options) -> Result<(), OpenError> {
        let identity = self.identity(|| founder(options))?;
        refound(options, self, identity).map(drop)
    }

    /// Loads the member's state. Blocks.
    pub fn open(self, options: Options) -> Result<Opened, OpenError> {
        let identity = identify(&options, &self)?;
        let backend = Arc::new(Lmdb::open(&self.db(), &options.lmdb)?);
        let disk = open_disk(&self.wal())?;
        assemble(options, self, identity, backend, disk)
    }
}

pub(super) fn open_disk(path: &Path) -> Result<Directory, OpenError> {
    Directory::open(path).map_err(|error| io_error(path, "cannot be opened", &error))
}

fn identify(options: &Options, dir: &DataDir) -> Result<Identity, OpenError> {
    if options.force_new_cluster && !has_data(dir.path()) {
        let what = "this board has no data to make a cluster of: leave out --force-new-cluster";
        return Err(OpenError::no_store(dir.path(), what));
    }
    let identity = dir.identity(|| founder(options))?;
    refound(options, dir, identity)
}

/// Like `open`, but with the given database backend and WAL disk.
#[cfg(feature = "testing")]
pub fn open_on<D: Disk + Send + 'static>(
    options: Options,
    backend: Arc<dyn Backend>,
    disk: D,
) -> Result<Opened, OpenError> {
    let dir = claim(&options.data_dir)?;
    let identity = dir.identity(|| founder(&options))?;
    assemble(options, dir, identity, backend, disk)
}

fn assemble<D: Disk + Send + 'static>(
    mut options: Options,
    dir: DataDir,
    identity: Identity,
    backend: Arc<dyn Backend>,
    disk: D,
) -> Result<Opened, OpenError> {
    let mut rng = fastrand::Rng::new();
    let Identity { cluster, member, .. } = identity;
    let mut store = Store::open(backend.clone(), options.store)?;
    if !store.is_initialised() {
        found(&options, &identity, &mut store)?;
    }
    if store.cluster() != cluster {
        return Err(OpenError(format!(
            "{} belongs to cluster {}, but member.toml beside it says {cluster}: this data directory has been mixed up with another",
            dir.db().display(),
            store.cluster()
        )));
    }
    let mut member_table = MemberTable::new(&store.members()?);
    member_table.give_names(given_names(&options));
    logging::name_members(member_table.names());
    check_level(member_table.cluster.level)?;
    let identity = board_name::settle(&options, &dir, identity, &member_table);
    settle(&mut options, &identity, member_table.row(member));
    let (wal, mut boot) = open_log(&options, &identity, &store, disk, &mut rng)?;
    let identity = dir.count_start(identity);
    boot.restored.starts.clone_from(&identity.starts);
    boot.restored.entries.iter().for_each(|entry| member_table.appended(entry));
    let members = store.membership().clone();
    let replica = Replica::new(replica_options(&options, member), boot, rng.fork());
    let log = log_of(wal, members);
    let ttl_min_s = lease::ttl_min_s(options.election);
    let leases = Leases::new(lease::Options { ttl_min_s, ..options.lease }, &store)?;
    Ok(Opened { options, identity, replica, store, member_table, leases, backend, log, trust: None, dir })
}

/// The peer URLs were stored when the directory was made. As in etcd, later settings are ignored, with a warning.
fn settle(options: &mut Options, identity: &Identity, row: Option<&MemberRow>) {
    options.name.clone_from(&identity.name);
    let known = row.map_or(&[][..], |row| &row.peer_urls);
    let is_told = options.peer_urls != [DEFAULT_PEER_URL];
    if is_told && !known.is_empty() && plain(known) != plain(&options.peer_urls) {
        let (told, id) = (options.peer_urls.join(","), identity.member);
        log::warn!(
            "--initial-advertise-peer-urls={told} is ignored: the cluster has {} for this member; `solder member update {id} \
             --peer-urls={told}` changes that",
            known.join(",")
        );
    }
}

pub(super) fn open_log<D: Disk>(
    options: &Options,
    identity: &Identity,
    store: &Store,
    disk: D,
    rng: &mut fastrand::Rng,
) -> Result<(Wal<D>, boot::Boot), OpenError> {
    let wal_options = options.wal(identity.cluster, identity.member);
    let known = wal::Known {
        applied: store.applied().index,
        catching_up: store.receive_mark().is_some(),
        members: store.membership(),
    };
    let (mut wal, found) = Wal::open(disk, wal_options, known, rng.fork())?;
    found.warning.iter().for_each(|torn| log::warn!("{torn}: it was being written when the power went"));
    found.repaired.iter().for_each(|header| log::warn!("{header}"));
    let Recovered { hard_state, start, entries, committed, .. } = found;
    let log = boot::Log { hard_state, start, entries, committed };
    let boot = boot::reconcile(store, log).map_err(|gap| OpenError(gap.to_string()))?;
    if let Some(start) = boot.log_start {
        wal.write(&[Record::LogStart(start)], store.membership())?;
        wal.sync()?;
    }
    Ok((wal, boot))
}

/// Initializes a new store. Boards that found a cluster together all start with the same members. A joining board
/// starts with none.
///
/// If an earlier first start was interrupted after `member.toml` was written, the settings may now describe a different
/// member. In that case the store also starts with no members.
fn found(options: &Options, identity: &Identity, store: &mut Store) -> Result<(), StoreError> {
    let founder = founder(options);
    if (founder.cluster, founder.member) != (identity.cluster, identity.member) {
        return store.init(identity.cluster, Membership::default());
    }
    let (membership, rows) = founding(options);
    store.init_with(identity.cluster, membership, &rows)
}

pub(crate) fn founding(options: &Options) -> (Membership, Vec<(NodeId, Bytes)>) {
    let founders = match &options.start {
        Start::Join { .. } => Vec::new(),
        Start::Alone => founders(&alone(options), &options.cluster_token),
        Start::Together(members) => founders(members, &options.cluster_token),
        Start::Formed(formation) => return formed(options, formation),
    };
    let membership = Membership::of_voters(founders.iter().map(|(id, _)| *id));
    (membership, founders.iter().map(|(id, row)| (*id, row.encode())).collect())
}

fn alone(options: &Options) -> Members {
    BTreeMap::from([(options.name.clone(), options.peer_urls.clone())])
}

/// The identity that this board gets when it starts with an empty data directory.
pub(crate) fn founder(options: &Options) -> Identity {
    let name = options.name.clone();
    let identity = match &options.start {
        Start::Join { cluster, member } => {
            let replaces = options.replaces.clone();
            Identity { replaces, founded_s: 0, ..founder_as(*cluster, *member, name) }
        }
        Start::Alone => founder_of(&alone(options), &options.cluster_token, name),
        Start::Together(members) => founder_of(members, &options.cluster_token, name),
        Start::Formed(formation) => founder_by_key(formation, name),
    };
    Identity { host_name: options.host_name.clone(), ..identity }
}

/// Derives the ids from the founder's key, so that they are unique and do not change on a second attempt.
fn founder_by_key(formation: &Formation, name: String) -> Identity {
    let id = |what: &[u8]| id_of([what, &formation.key[..], formation.token.as_bytes()]);
    let (cluster, member) = (ClusterId(id(b"cluster")), NodeId(id(b"member")));
    founder_as(cluster, member, name)
}

pub(super) fn founder_as(cluster: ClusterId, member: NodeId, name: String) -> Identity {
    Identity { cluster, member, name, incarnation: draw(), founded_s: now_s(), ..Identity::default() }
}

/// The initial membership and rows of a forming cluster: only the founder, plus the settings for the boards that will
/// join.
fn formed(options: &Options, formation: &Formation) -> (Membership, Vec<(NodeId, Bytes)>) {
    let id = founder_by_key(formation, String::new()).member;
    let me = MemberRow {
        name: options.name.clone(),
        peer_urls: options.peer_urls.clone(),
        key: formation.key.clone(),
        board: formation.board.clone(),
        ..MemberRow::default()
    };
    // The token that the other boards must present is stored once this member leads. From then on they count as
    // missing.
    let cluster = ClusterRow { forming: ClusterRow::FORMING_BEGINS, ..looked_after(options) };
    (Membership::of_voters([id]), vec![(NodeId(0), cluster.encode()), (id, me.encode())])
}

/// The initial membership and rows of a cluster that is restored with the CA of cluster `of`, so that boards can join
/// with existing invite URLs. The only member publishes its key later.
pub(super) fn of_ca(options: &Options, id: NodeId, of: ClusterId) -> (Membership, Vec<(NodeId, Bytes)>) {
    let me = MemberRow { peer_urls: options.peer_urls.clone(), ..MemberRow::default() };
    let cluster = ClusterRow { follows: of.0, ..looked_after(options) };
    let rows = vec![(NodeId(0), cluster.encode()), (id, me.encode())];
    (Membership::of_voters([id]), rows)
}

/// The settings of a cluster with autopilot enabled.
fn looked_after(options: &Options) -> ClusterRow {
    let Autopilot { voters_max, replace_after_s, learners_max } = options.joining;
    let level = Command::level_known();
    ClusterRow { level, voters_max, replace_after_s, learners_max, ..ClusterRow::default() }
}

fn founder_of(members: &Members, token: &str, name: String) -> Identity {
    let member = id_of_member(members.get(&name).map_or(&[][..], Vec::as_slice), token);
    let ids: Vec<[u8; 8]> = founders(members, token).iter().map(|(id, _)| id.0.to_be_bytes()).collect();
    let cluster = ClusterId(id_of(ids.iter().map(|id| &id[..])));
    founder_as(cluster, member, name)
}

/// The founding members, in the order of their ids.
fn founders(members: &Members, token: &str) -> Vec<(NodeId, MemberRow)> {
    let row = |urls: &Vec<String>| MemberRow { peer_urls: urls.clone(), ..MemberRow::default() };
    let mut founders: Vec<_> = members.values().map(|urls| (id_of_member(urls, token), row(urls))).collect();
    founders.sort_by_key(|(id, _)| *id);
    founders
}

/// The founding members' names from `--initial-cluster`. They are used until each member starts serving and publishes
/// its own name.
fn given_names(options: &Options) -> Vec<(NodeId, String)> {
    let Start::Together(members) = &options.start else { return Vec::new() };
    members.iter().map(|(name, urls)| (id_of_member(urls, &options.cluster_token), name.clone())).collect()
}

/// Derives a founder's id from the same inputs as etcd: its peer URLs and the cluster token. The cluster id is in turn
/// derived from the member ids.
fn id_of_member(peer_urls: &[String], token: &str) -> NodeId {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort_unstable();
    NodeId(id_of(urls.iter().map(|url| url.as_bytes()).chain([token.as_bytes()])))
}

impl Opened {
    /// Sets the keys of a board that has joined by URL or that admits other boards.
    #[must_use]
    pub fn with_trust(self, trust: Option<BoardTls>) -> Opened {
        Opened { trust, ..self }
    }

    /// The ids of the cluster and of the member, and the incarnation of its data.
    pub fn ids(&self) -> (ClusterId, NodeId, u64) {
        (self.identity.cluster, self.identity.member, self.identity.incarnation)
    }

    /// The mark that identifies this start of the process to peers.
    pub fn start_mark(&self) -> solder_base::types::Start {
        self.identity.starts.last()
    }

    /// Starts the threads. The returned future runs the member and must be polled first whenever the main thread wakes.
    /// It completes when the member is stopped or hits a fatal error. Without `peers`, the member has no connections to
    /// other members.
    pub fn start(self, peers: Option<Peers>) -> (Member, impl Future<Output = Result<(), Failure>>) {
        if let Some(AutoCompaction::Revisions(0) | AutoCompaction::Periodic(std::time::Duration::ZERO)) =
            self.options.auto_compaction
        {
            log::warn!("automatic compaction that keeps nothing is switched off");
        }
        let engine = Engine::start(self, peers);
        engine.receive();
        let member = Member::new(engine.clone());
        // The engine is polled first.
        let answers = future::or(
            leader_requests::answer_questions(member.clone()),
            key_checksum::answer_checks(member.clone()),
        );
        let tasks = future::or(
            ca_key::fetch_when_needed(member.clone()),
            relocation::publish_addresses(member.clone()),
        );
        let tasks = future::or(tasks, ca_key::give_to_learners(member.clone()));
        let tasks = future::or(tasks, formation::wait_for_boards(member.clone()));
        let tasks = future::or(tasks, client_urls::publish(member.clone()));
        let tasks = future::or(tasks, tokens::seal_when_possible(member.clone()));
        let own = member.clone();
        let tasks = async move {
            let tasks = future::or(tasks, own.certificates().renew_when_asked());
            let tasks = future::or(tasks, own.certificates().tend_https_ca());
            let tasks = future::or(tasks, own.auth().watch_accesses());
            future::or(tasks, own.auth().tell_own_access()).await
        };
        (member, future::or(event_loop::run(engine), Apart::new(future::or(answers, tasks))))
    }
}
