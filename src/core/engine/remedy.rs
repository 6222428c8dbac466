//! Chooses between rejoining, recovering and restoring. Commands, errors and status lines take
//! their advice from [`choose`], so they cannot contradict each other.
//!
//! The remedies are ordered by what they lose. Rejoining loses nothing. A recovery loses the writes
//! that only the missing boards have, and a restore loses all writes since the backup. Both start a
//! new cluster, and so split a cluster that still runs.

use std::fmt::Display;
use std::path::Path;

/// The SD card of the board that needs advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Card {
    /// It has a copy of the cluster's data.
    Member,
    /// It has the board's config files, but its data is damaged or no longer accepted.
    Unusable,
    /// It has nothing of the board or its cluster.
    New,
    /// The advice is about another board, whose card may have been replaced.
    Unknown,
}

/// The backup that the operator has asked to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenBackup<'a> {
    Snapshot,
    Full(&'a Path),
}

/// The members that respond. Each text names or describes a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Responders<'a> {
    /// The named board has started a new cluster, by a recovery or a restore.
    Successor(&'a str),
    /// The named board's cluster has a quorum.
    Quorum(&'a str),
    /// No leader can be elected, and the named board has the most data.
    Survivor(&'a str),
    /// No leader can be elected, and no other board is known to have more data.
    None,
}

/// How a board runs Solder, which decides how an operator types a command there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setup<'a> {
    Service,
    /// A plain process, with this data directory.
    Process(&'a Path),
}

impl<'a> Setup<'a> {
    pub fn of(is_service: bool, data_dir: &'a Path) -> Setup<'a> {
        if is_service { Setup::Service } else { Setup::Process(data_dir) }
    }

    /// The likely setup of the other boards, whose data directories are unknown.
    pub fn of_other_boards(self) -> Setup<'static> {
        Setup::of(self == Setup::Service, Path::new("DIR"))
    }

    /// The command line with these arguments.
    pub fn command_line(self, args: impl Display) -> String {
        let Setup::Process(dir) = self else { return format!("sudo solder {args}") };
        let dir = dir.to_string_lossy();
        format!("solder {args} --data-dir {}", shlex::try_quote(&dir).unwrap_or_default())
    }

    /// A command that replaces the board's data, as part of a sentence.
    pub fn command(self, args: impl Display) -> String {
        let condition = if self == Setup::Service { "" } else { " (with the server stopped)" };
        format!("`{}`{condition}", self.command_line(args))
    }
}

/// Displays as the [`advice`](Remedy::advice) for the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}", self.advice(Setup::Service))]
pub enum Remedy<'a> {
    /// The board catches up automatically.
    Stay,
    Rejoin {
        via: &'a str,
        command: JoinCommand<'a>,
    },
    RejoinStatic {
        via: &'a str,
        command: JoinCommand<'a>,
    },
    Recover {
        on: &'a str,
    },
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinCommand<'a> {
    Fresh,
    /// Only a full backup brings a board's devices back.
    FromBackup(&'a Path),
    Replace,
    DependsOnCard,
}

impl JoinCommand<'_> {
    /// `is_static`: the cluster has a static member list.
    pub fn advice(self, setup: Setup<'_>, is_static: bool) -> String {
        match self {
            JoinCommand::Fresh | JoinCommand::Replace if is_static => {
                setup.command("join --fresh --static")
            }
            JoinCommand::Fresh => setup.command("join --fresh"),
            JoinCommand::Replace => setup.command("join --replace NAME"),
            JoinCommand::FromBackup(file) => {
                setup.command(format_args!("join --from-backup {}", file.display()))
            }
            JoinCommand::DependsOnCard => format!(
                "{} on a new SD card (with that board's full backup), or {} on an old card",
                JoinCommand::FromBackup(Path::new("FILE")).advice(setup, is_static),
                JoinCommand::Fresh.advice(setup, is_static)
            ),
        }
    }
}

pub const THIS_BOARD: &str = "this board";

pub fn choose<'a>(
    card: Card,
    backup: Option<GivenBackup<'a>>,
    responders: Responders<'a>,
) -> Remedy<'a> {
    match (card, responders) {
        // The only reason to restore on a member is to go back to older data.
        (Card::Member, _) if backup.is_some() => Remedy::Restore,
        (Card::Member, Responders::Quorum(_)) => Remedy::Stay,
        (_, Responders::Quorum(via) | Responders::Successor(via)) => {
            Remedy::Rejoin { via, command: join_command(card, backup) }
        }
        (_, Responders::Survivor(on)) => Remedy::Recover { on },
        (Card::Member, Responders::None) => Remedy::Recover { on: THIS_BOARD },
        (_, Responders::None) => Remedy::Restore,
    }
}

fn join_command(card: Card, backup: Option<GivenBackup<'_>>) -> JoinCommand<'_> {
    match (card, backup) {
        (Card::Member | Card::Unusable, _) => JoinCommand::Fresh,
        (Card::New, Some(GivenBackup::Full(file))) => JoinCommand::FromBackup(file),
        (Card::New, Some(GivenBackup::Snapshot)) => JoinCommand::Replace,
        (Card::New, None) => JoinCommand::FromBackup(Path::new("FILE")),
        (Card::Unknown, _) => JoinCommand::DependsOnCard,
    }
}

impl Remedy<'_> {
    /// A cluster with a static member list has no invitations.
    pub fn with_invitations(self, has_invitations: bool) -> Self {
        match self {
            Remedy::Rejoin { via, command } if !has_invitations => {
                Remedy::RejoinStatic { via, command }
            }
            remedy => remedy,
        }
    }

    /// An instruction in lower case. `setup` is that of the board whose data it replaces.
    pub fn advice(self, setup: Setup<'_>) -> String {
        match self {
            Remedy::Stay => "run `solder status` to see what to do".to_owned(),
            Remedy::Rejoin { via, command } => {
                format!("run `solder invite` on {via}, then {}", command.advice(setup, false))
            }
            Remedy::RejoinStatic { via, command } => {
                format!("run `solder member add` on {via}, then {}", command.advice(setup, true))
            }
            Remedy::Recover { on } => format!("run {} on {on}", setup.command("recover")),
            Remedy::Restore => format!("restore a backup with {}", setup.command("restore FILE")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rollback_on_a_member_starts_a_cluster_beside_a_running_cluster() {
        for card in [Card::Member, Card::Unusable, Card::New, Card::Unknown] {
            for backup in
                [None, Some(GivenBackup::Snapshot), Some(GivenBackup::Full(Path::new("f")))]
            {
                for responders in [Responders::Quorum("a"), Responders::Successor("a")] {
                    let remedy = choose(card, backup, responders);

                    let splits = matches!(remedy, Remedy::Recover { .. } | Remedy::Restore);
                    assert_eq!(splits, card == Card::Member && backup.is_some(), "{card:?}");
                }
            }
        }
    }

    #[test]
    fn chooses_the_remedy_that_loses_least() {
        let full = Some(GivenBackup::Full(Path::new("f")));
        for (card, backup, responders, expected) in [
            (Card::New, full, Responders::Quorum("a"), "join --from-backup f`"),
            (Card::New, Some(GivenBackup::Snapshot), Responders::Quorum("a"), "join --replace"),
            (Card::New, full, Responders::Survivor("a"), "recover` on a"),
            (Card::New, full, Responders::None, "solder restore"),
            (Card::Member, None, Responders::Successor("a"), "join --fresh"),
            (Card::Member, None, Responders::Survivor("a"), "recover` on a"),
            (Card::Member, None, Responders::None, "recover` on this board"),
            (Card::Unusable, None, Responders::None, "solder restore"),
        ] {
            let advice = choose(card, backup, responders).to_string();
            assert!(advice.contains(expected), "{card:?}, {responders:?}: {advice}");
        }
    }
}
