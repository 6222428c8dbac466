//! `solder recover`: continues with the data that this board has, as a new cluster.
//!
//! ```text
//!   examine --> confirm --> stop --> copy or salvage --> convert --> swap it in --> start
//! ```
//!
//! The original data is never changed. It is the backup, and it is put back if a step fails.
//!
//! A cluster without a quorum cannot remove its lost members. So this command *converts* the data
//! offline into that of a new cluster with one member. That loses writes which only other boards
//! have, and splits the cluster if those boards still run. Hence the probe and the confirmation.
//!
//! If the database or the WAL is damaged, the conversion starts from a [`Salvage`] of both. The
//! server keeps the devices running during the examination, so the salvage is done twice.
//!
//! The board may be a learner. A learner has no CA key, so it creates a new CA, which each client
//! must then trust. Invitations never survive a recovery.

use std::fs;
use std::path::Path;

use async_io::block_on;
use solder_base::types::{Command, EntryId, PutRequest};
use solder_cli_base::systemd::poll;
use solder_cli_base::{CliError, CliResult, ErrorCode, progress};
use solder_client::rpc::conditions::{CLUSTER_REPLACED, DATA_CONFLICT, STORAGE_DAMAGED};
use solder_config::{Settings, member_options};
use solder_datadir::board::{self, record};
use solder_datadir::offline::{self, InheritedTokens, Predecessor, Recovery};
use solder_engine::remedy::{self, Card, Responders, Setup, THIS_BOARD};
pub use solder_mvcc::store::Loss;
use solder_replica::snapshot::Salvage;

use crate::data_dir::{self, Replacement};
use crate::server::Server;
use crate::survey::SurveyReport;
use crate::survey::members::{self, MemberResponses};
use crate::survey::probe::{ClusterProbe, ProbedBoard, Prober};
use crate::{Parts, part, revision, tokens};

/// Where an examination builds its salvage, relative to the data directory.
const TRIAL_DIR: &str = "db/salvage.partial";

/// What a recovery would start from.
pub struct Examination {
    pub probe: ClusterProbe,
    /// The database or the WAL must be salvaged.
    pub is_damaged: bool,
    pub losses: Vec<Loss>,
    /// The names of the access tokens.
    pub tokens: Vec<String>,
    is_running: bool,
    is_in_conflict: bool,
}

impl Examination {
    /// Works whether or not the server runs, and leaves its data unchanged.
    pub fn take(settings: &Settings, keep_doubtful: bool) -> CliResult<Examination> {
        let dir = &settings.data_dir;
        let is_running = board::is_in_use(dir);
        let client = poll::client(settings).ok().filter(|_| is_running);
        let conditions = client.and_then(|client| block_on(client.conditions()).ok());
        let find = |code| conditions.iter().flatten().find(|condition| condition.is(code));

        // Another member has left for a new cluster, which this board should join instead.
        if let Some(replaced) = find(CLUSTER_REPLACED) {
            return Err(CliError::other(format!(
                "{replaced}\nTo keep this board's data instead, stop Solder on that board, restart \
                 Solder here, and try again"
            ))
            .with_code(ErrorCode::Rejected));
        }

        let prober = Prober::new(settings)?;
        let is_in_conflict = find(DATA_CONFLICT).is_some();
        let reports_damage = find(STORAGE_DAMAGED).is_some() || has_recorded_damage(dir);
        if is_running
            && !reports_damage
            && let Ok(probe) = block_on(prober.probe_running())
        {
            let losses = Vec::new();
            let read_tokens = |dir: &Path| Some(InheritedTokens::of_board(dir).token_names());
            return Ok(Examination {
                probe,
                is_damaged: false,
                losses,
                tokens: data_dir::inspect(dir, read_tokens).unwrap_or_default(),
                is_running,
                is_in_conflict,
            });
        }

        let trial = dir.join(TRIAL_DIR);
        data_dir::inspect(dir, |_| fs::remove_dir_all(&trial).ok());
        let (own, salvage) = read_own_data(dir, &trial, keep_doubtful)?;
        let losses = salvage.as_ref().map(|salvage| salvage.losses().to_vec());

        // A running server locks its database, so even intact data is readable only by a salvage.
        let is_damaged = losses
            .as_ref()
            .is_some_and(|losses| !is_running || reports_damage || !losses.is_empty());
        let own_id = data_dir::inspect(dir, |dir| board::member_id(dir).ok()).unwrap_or_default();
        Ok(Examination {
            probe: block_on(prober.probe_from(&own, own_id)),
            is_damaged,
            losses: losses.unwrap_or_default(),
            tokens: own.inherited.token_names(),
            is_running,
            is_in_conflict,
        })
    }

    /// Asks the other boards again.
    pub fn refresh(&mut self, settings: &Settings) -> CliResult {
        block_on(Prober::new(settings)?.probe_others(&mut self.probe));
        Ok(())
    }

    /// Refuses unless a recovery on this board is the remedy. More data on another board is an
    /// obstacle only if `is_unattended` (`--yes`): otherwise the operator sees it in the list of
    /// boards.
    pub fn check(&self, setup: Setup<'_>, is_unattended: bool) -> CliResult {
        let responders = self.responders();
        let remedy = remedy::choose(Card::Member, None, responders)
            .with_invitations(self.probe.has_ca_key.is_some());
        let message = match responders {
            Responders::Successor(name) => {
                format!(
                    "{name} has been recovered already. To join it, {} here",
                    remedy.advice(setup)
                )
            }
            Responders::Quorum(_) if self.probe.others.is_empty() => format!(
                "this board is alone in its cluster, and its data is intact. If its SD card is \
                 new, {}, which first looks for the old cluster",
                remedy::choose(Card::New, None, Responders::None).advice(setup)
            ),
            Responders::Quorum(_) => format!(
                "the cluster still has a quorum of online voters, so {}{remedy}. If it reports a \
                 conflict or rolled-back storage, stop the other boards and try again",
                if self.is_running { "" } else { "start Solder here, and " }
            ),
            Responders::Survivor(name) if is_unattended => format!(
                "{name} is running and has newer data. To keep that data, {}",
                remedy.advice(setup.of_other_boards())
            ),
            Responders::Survivor(_) | Responders::None => return Ok(()),
        };
        Err(CliError::other(message).with_code(ErrorCode::Rejected))
    }

    fn responders(&self) -> Responders<'_> {
        let ClusterProbe { own, others, .. } = &self.probe;
        let online = || others.iter().filter_map(|board| Some((board, board.state.as_ref().ok()?)));

        // A recovery gives a board a new cluster ID.
        if let Some((board, _)) = online().find(|(_, state)| state.cluster != own.cluster) {
            return Responders::Successor(&board.name);
        }
        // Even the only voter cannot serve during a conflict, which only a running server reports.
        let may_be_in_conflict = self.is_in_conflict || (!self.is_running && !others.is_empty());
        if (may_be_in_conflict || self.is_damaged) && online().next().is_none() {
            return Responders::None;
        }

        let voters =
            usize::from(own.is_voter) + others.iter().filter(|board| board.is_voter).count();
        let voters_online = usize::from(own.is_voter && !self.is_damaged)
            + online().filter(|(board, _)| board.is_voter).count();
        // A learner's leader may be this board, whose data is in doubt.
        let knows_leader = |board: &ProbedBoard| board.is_voter || !self.is_damaged;
        let has_leader = own.has_leader
            || online().any(|(board, state)| state.has_leader && knows_leader(board));
        if has_leader || voters_online > voters / 2 {
            return Responders::Quorum(THIS_BOARD);
        }

        // `memory.last` is the position of a board's last Raft log entry.
        match online().max_by_key(|(_, state)| state.memory.last) {
            Some((board, state)) if self.has_less_than(state.memory.last) => {
                Responders::Survivor(&board.name)
            }
            _ => Responders::None,
        }
    }

    /// Whether a board whose log ends at `last` has data that a recovery here would lose.
    pub fn has_less_than(&self, last: EntryId) -> bool {
        last > self.probe.own.last || !self.losses.is_empty()
    }
}

fn has_recorded_damage(dir: &Path) -> bool {
    data_dir::inspect(dir, |dir| Some(board::has_recorded_damage(dir))).unwrap_or(false)
}

/// Unless the data is intact, also returns its salvage, which is in the new directory `out`.
fn read_own_data(
    dir: &Path,
    out: &Path,
    keep_doubtful: bool,
) -> CliResult<(Predecessor, Option<Salvage>)> {
    // A damaged database could crash LMDB, which a salvage does not use.
    let read = |dir: &Path| Predecessor::read(dir).ok().flatten().filter(|own| !own.is_damaged);
    if !has_recorded_damage(dir)
        && let Some(own) = data_dir::inspect(dir, read)
    {
        return Ok((own, None));
    }

    let salvage =
        progress::during("examining the data", || offline::salvage(dir, out, keep_doubtful))?;
    Ok((Predecessor::from_salvage(&salvage)?, Some(salvage)))
}

/// Salvages the data for a backup, in the new directory `out`. It also gets what the board could not
/// write to its store, such as commands that keep outputs off.
pub fn salvage_for_backup(
    dir: &Path,
    out: &Path,
    parts: Parts,
    keep_doubtful: bool,
) -> CliResult<Salvage> {
    let mut salvage =
        progress::during("examining the data", || offline::salvage(dir, out, keep_doubtful))?;
    for part in parts {
        for (key, value) in data_dir::as_owner(dir, || part.salvaged_keys(dir, &salvage))? {
            salvage.run(&Command::Put(PutRequest { key, value, ..PutRequest::default() }))?;
        }
    }
    Ok(salvage)
}

/// A recovery that the operator has confirmed.
pub struct RecoverAttempt<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub parts: Parts,
    /// The access tokens that stay valid: `all`, `none`, or their names.
    pub token_choice: &'a str,
    pub keep_doubtful: bool,
    pub accepted_losses: &'a [Loss],
}

/// The result of converting this board's data.
pub struct Conversion {
    /// The access tokens that stay valid.
    pub tokens: Vec<String>,
    /// The users that a board with newer data has deleted or changed.
    pub outdated_users: Vec<String>,
    pub survey: SurveyReport,
}

impl RecoverAttempt<'_> {
    /// Stops the server, and replaces its data with a converted copy.
    pub fn run(&self) -> CliResult<(Conversion, Replacement)> {
        self.server.stop()?;

        let dir = &self.settings.data_dir;
        let mut conversion = None;
        let replacement = data_dir::replace(dir, self.server.owner(dir)?, |new| {
            conversion = Some(self.convert(new)?);
            Ok(())
        })?;
        Ok((conversion.expect("the new directory was filled"), replacement))
    }

    fn convert(&self, new: &Path) -> CliResult<Conversion> {
        let RecoverAttempt { settings, parts, .. } = *self;
        let (own, is_salvaged) = self.copy_data(new)?;
        let responses = members::ask(settings, None, &own.cluster, Some(&own));
        let newest = newest_copy(&own, &responses);

        let mut unrevoked = own.inherited.clone();
        unrevoked.retain_shared(&newest.inherited, &[]);
        let tokens = tokens::parse_choice(self.token_choice, &unrevoked.token_names())?;

        let incarnation = data_dir::inspect(&settings.data_dir, board::incarnation);
        let recovery = Recovery {
            kept_tokens: &tokens,
            is_salvaged,
            revision: revision::for_recovery(own.revision.max(newest.revision)),
            services_prefix: part::instance_prefix(parts),
            is_lost_service: &|key| is_instance_of_other_board(parts, key, &own, incarnation),
        };
        let options = board::Options { data_dir: new.to_owned(), ..member_options(settings) };
        offline::recover(&options, &recovery).map_err(CliError::other)?;

        // A quorum is lost, and it may have acknowledged more revocations.
        let is_complete = false;
        let survey = SurveyReport::new(&responses, incarnation, is_complete);
        Ok(Conversion { tokens, outdated_users: outdated_users(&own, newest), survey })
    }

    /// Fills `new` with the board's data, and returns whether that had to be salvaged.
    fn copy_data(&self, new: &Path) -> CliResult<(Predecessor, bool)> {
        let dir = &self.settings.data_dir;
        let (own, salvage) = read_own_data(dir, &new.join("db"), self.keep_doubtful)?;
        let is_salvaged = salvage.is_some();
        if let Some(salvage) = salvage {
            if salvage.losses().iter().any(|loss| !self.accepted_losses.contains(loss)) {
                return Err(CliError::other(
                    "the data has more damage than the running server knew of. Stop Solder, and \
                     repeat the command to see what would be lost",
                )
                .with_code(ErrorCode::Corrupt));
            }
            salvage.keep()?;
        }

        let left_out: &[&str] = if is_salvaged { &["db", "wal"] } else { &[] };
        data_dir::copy_data(dir, new, left_out)
            .map_err(|error| CliError::other(format!("cannot copy {}: {error}", dir.display())))?;

        // The damage and the invite URL belong to the old data.
        record::PENDING_JOIN.file(new).remove().map_err(CliError::other)?;
        if is_salvaged {
            record::REPAIRS.file(new).remove().map_err(CliError::other)?;
        }
        Ok((own, is_salvaged))
    }
}

fn newest_copy<'a>(own: &'a Predecessor, responses: &'a MemberResponses) -> &'a Predecessor {
    let copies = responses.received.iter().map(|data| &data.store);
    copies.fold(own, |newest, copy| if copy.supersedes(newest) { copy } else { newest })
}

fn outdated_users(own: &Predecessor, newest: &Predecessor) -> Vec<String> {
    let mut users = own.cluster.auth.users.clone();
    users.retain(|name, user| newest.cluster.auth.users.get(name) != Some(user));
    users.into_keys().collect()
}

/// `incarnation` identifies this board. Machines that are not boards can have instances too.
fn is_instance_of_other_board(
    parts: Parts,
    key: &[u8],
    own: &Predecessor,
    incarnation: Option<u64>,
) -> bool {
    let Some(name) = parts.iter().find_map(|part| part.board_of_instance(key)) else {
        return false;
    };
    own.cluster.boards.iter().any(|row| row.name == name && Some(row.incarnation) != incarnation)
}
