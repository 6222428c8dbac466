//! `status`: boards, devices and services in one screen, in the words of the page.

use serde::Deserialize;

use super::{Failure, Format, Output, Session, Status};
use crate::{client::ClientError, device::Wanted};

/// What the server tells. A build that tells less leaves fields out.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Overview {
    cluster: Cluster,
    boards: Vec<Board>,
    devices: Option<Vec<Device>>,
    services: Option<Vec<Service>>,
    troubles: Option<Vec<Trouble>>,
}

/// A file or a mirror that fails.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Trouble {
    host: String,
    why: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Cluster {
    notes: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Board {
    name: String,
    role: String,
    state: String,
    notes: Option<Vec<String>>,
    unreached: Option<String>,
    card: Option<String>,
    written: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Device {
    board: String,
    name: String,
    device: Option<DeviceState>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DeviceState {
    health: String,
    reason: String,
    wanted: Option<Wanted>,
    throttled: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Service {
    service: String,
    board: String,
    instance: Option<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Instance {
    healthy: bool,
    error: Option<String>,
}

impl Board {
    fn is_away(&self) -> bool {
        self.state == "away"
    }

    fn is_bad(&self) -> bool {
        self.is_away() || self.state == "warning"
    }

    fn state(&self) -> &str {
        match &*self.state {
            "good" => "good",
            "warning" => "needs attention",
            "away" => "not reached",
            _ => "no answer yet",
        }
    }

    fn card(&self) -> String {
        self.card.clone().or_else(|| Some(format!("wrote {}", self.written.as_ref()?))).unwrap_or_default()
    }
}

/// Devices or services.
#[derive(Default)]
struct Things {
    count: usize,
    /// Each with the reason.
    failed: Vec<[String; 2]>,
    /// Their boards are not reached: what is known of them is from before.
    away: usize,
    throttled: Vec<[String; 2]>,
}

impl Things {
    fn print(self, what: &str, output: &mut Output) {
        let plural = if self.count == 1 { "" } else { "s" };
        let states = [
            (self.failed.len(), "failed"),
            (self.throttled.len(), "throttled"),
            (self.away, "on boards that are not reached"),
        ];
        let states = states.iter().filter(|(count, _)| *count > 0);
        let states: Vec<String> = states.map(|(count, state)| format!("{count} {state}")).collect();
        let states = if states.is_empty() { "good".to_owned() } else { states.join(", ") };
        if self.count > 0 {
            output.single_line(format_args!("{} {what}{plural}: {states}", self.count));
            output.columns(&indented(self.failed.into_iter().chain(self.throttled)));
        }
    }
}

impl Overview {
    /// How many boards more may fail before the others cannot write.
    fn spare(&self) -> String {
        let voters: Vec<&Board> = self.boards.iter().filter(|board| board.role != "learner").collect();
        let there = voters.iter().filter(|board| !board.is_away()).count();
        match there.checked_sub(voters.len() / 2 + 1) {
            None => "too few are reached to write".into(),
            Some(0) if self.boards.len() == 1 => {
                "no other has a copy of its data: `solder invite` makes a URL for the next one".into()
            }
            Some(0) if there < voters.len() => "each one that is left is needed".into(),
            Some(0) if self.boards.len() > there => {
                "each voter is needed, until a learner becomes one".into()
            }
            Some(0) => "both are needed: with a third one, one may fail".into(),
            Some(1) => "one may fail".into(),
            Some(spare) => format!("{spare} may fail"),
        }
    }

    fn is_away(&self, name: &str) -> bool {
        self.boards.iter().any(|board| board.is_away() && board.name == name)
    }

    fn devices(&self) -> Things {
        let mut devices = Things::default();
        for Device { board, name, device } in self.devices.iter().flatten() {
            let Some(DeviceState { health, reason, wanted, throttled }) = device else { continue };
            // A program that has failed leaves the state known.
            let is_stuck = !reason.is_empty() && wanted.as_ref().is_some_and(|wanted| wanted.why == *reason);
            devices.count += 1;
            match &**health {
                // Their last reports count for a minute more.
                _ if self.is_away(board) => devices.away += 1,
                "away" => devices.away += 1,
                _ if health == "failed" || is_stuck => {
                    devices.failed.push([format!("{board}/{name}"), reason.clone()])
                }
                _ if *throttled => {
                    let reason = "throttled: it changes too often, so its reports or wires are delayed";
                    devices.throttled.push([format!("{board}/{name}"), reason.to_owned()])
                }
                _ => {}
            }
        }
        devices
    }

    fn services(&self) -> Things {
        let mut services = Things::default();
        for Service { service, board, instance } in self.services.iter().flatten() {
            let Some(Instance { healthy, error }) = instance else { continue };
            services.count += 1;
            if self.is_away(board) {
                services.away += 1;
            } else if !healthy {
                services.failed.push([format!("{service} on {board}"), error.clone().unwrap_or_default()]);
            }
        }
        services
    }

    fn is_good(&self) -> bool {
        self.cluster.notes.is_empty()
            && !self.boards.iter().any(Board::is_bad)
            && self.devices().failed.is_empty()
            && self.services().failed.is_empty()
            && self.troubles.as_ref().is_none_or(Vec::is_empty)
    }

    fn print(&self, page: &str) {
        let mut output = Output::new();
        let boards = if self.boards.len() == 1 { "board" } else { "boards" };
        output.single_line(format_args!("{} {boards}: {}", self.boards.len(), self.spare()));
        for note in &self.cluster.notes {
            output.single_line(format_args!("  {note}"));
        }
        let mut boards: Vec<&Board> = self.boards.iter().collect();
        boards.sort_by_key(|board| (!board.is_bad(), &board.name));
        let rows = boards
            .iter()
            .map(|board| [board.name.clone(), board.role.clone(), board.state().into(), board.card()]);
        output.columns(&indented(rows));
        for board in boards {
            let is_told = |why: &&String| !self.cluster.notes.iter().any(|note| note.contains(why.as_str()));
            let notes = board.notes.iter().flatten().chain(board.unreached.iter().filter(is_told));
            notes.for_each(|note| output.single_line(format_args!("  {}: {note}", board.name)));
        }
        self.devices().print("device", &mut output);
        self.services().print("service", &mut output);
        for Trouble { host, why } in self.troubles.iter().flatten() {
            output.single_line(format_args!("on {host}: {why}"));
        }
        output.single_line(page);
    }
}

fn indented<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> Vec<[String; N]> {
    let indent = |mut row: [String; N]| {
        row[0].insert_str(0, "  ");
        row
    };
    rows.map(indent).collect()
}

pub(super) async fn run(session: &Session) -> Result<(), Failure> {
    let told = |error: ClientError| match error {
        ClientError::Refused { message, .. } if message.contains("answered 404") => Failure::error(
            "this server cannot tell it, because its build is older: use `solder endpoint health` and `solder member list`",
        ),
        error => error.into(),
    };
    let text = session.client.page_of_led("GET", "/page/overview", session.client.options().command_timeout);
    let text = text.await.map_err(told)?;
    let overview: Overview = serde_json::from_str(&text)
        .map_err(|error| Failure::error(format_args!("the server's answer is not understood: {error}")))?;
    match session.style.format {
        Format::Json => Output::new().line(&text),
        _ => overview.print(&page(session)),
    }
    if overview.is_good() { Ok(()) } else { Err(Failure::silent(Status::Error)) }
}

/// Where a browser finds the page.
fn page(session: &Session) -> String {
    let phone = "`solder access new phone` opens it on a phone";
    match session.endpoints() {
        [endpoint, ..] if !endpoint.is_tls() => {
            let place = endpoint.to_string();
            format!("page: http://{} here; {phone}", place.trim_start_matches("http://"))
        }
        _ => format!("page: {phone}, or in another browser"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(roles_and_states: &[(&str, &str)]) -> Overview {
        let board = |(place, (role, state)): (usize, &(&str, &str))| Board {
            name: format!("b{place}"),
            role: (*role).into(),
            state: (*state).into(),
            ..Board::default()
        };
        Overview { boards: roles_and_states.iter().enumerate().map(board).collect(), ..Overview::default() }
    }

    #[test]
    fn how_many_may_fail() {
        let (leader, voter, away) = (("leader", "good"), ("voter", "good"), ("voter", "away"));
        let learner = ("learner", "good");
        for (boards, wanted) in [
            (&[leader][..], "no other has a copy of its data: `solder invite` makes a URL for the next one"),
            (&[leader, voter], "both are needed: with a third one, one may fail"),
            (&[leader, voter, voter], "one may fail"),
            (&[leader, voter, voter, learner, learner], "one may fail"),
            (&[leader, voter, away], "each one that is left is needed"),
            (&[leader, learner, learner], "each voter is needed, until a learner becomes one"),
            (&[voter, away, away], "too few are reached to write"),
            (&[leader, voter, voter, voter, voter], "2 may fail"),
            (&[leader, voter, voter, voter, away], "one may fail"),
        ] {
            assert_eq!(of(boards).spare(), wanted, "{} boards", boards.len());
        }
    }

    #[test]
    fn what_is_known_only_from_before() {
        let device = |board: &str, health: &str| Device {
            board: board.into(),
            name: "lamp".into(),
            device: Some(DeviceState {
                health: health.into(),
                reason: "no line".into(),
                ..DeviceState::default()
            }),
        };
        let mut overview = of(&[("leader", "good"), ("voter", "away")]);
        overview.devices =
            Some(vec![device("b0", "healthy"), device("b0", "failed"), device("b1", "healthy")]);
        let devices = overview.devices();
        assert_eq!((devices.count, devices.away), (3, 1));
        assert_eq!(devices.failed, [["b0/lamp".to_owned(), "no line".into()]]);
    }

    #[test]
    fn what_needs_attention() {
        assert!(of(&[("leader", "good"), ("voter", "awaited")]).is_good());
        assert!(!of(&[("leader", "good"), ("voter", "away")]).is_good());
        assert!(!of(&[("leader", "warning")]).is_good());
    }
}
