//! A real Home Assistant, if `HOME_ASSISTANT` names the script that runs one.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::{env, io};

use super::model::{Model, Process};
use super::view::{self as views, Scope, Table, View};

/// The script's broker.
pub(crate) const BROKER: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 18830));

/// `None`: the runs do without.
pub(crate) fn script() -> Option<&'static PathBuf> {
    static SCRIPT: OnceLock<Option<PathBuf>> = OnceLock::new();
    let find = || {
        let script = PathBuf::from(env::var_os("HOME_ASSISTANT")?);
        Some(script.canonicalize().expect("HOME_ASSISTANT is the path of a script"))
    };
    SCRIPT.get_or_init(find).as_ref()
}

fn output(arguments: &[&str]) -> io::Result<String> {
    let script = script().expect("it is there");
    let ended = Command::new(script).args(arguments).output()?;
    if ended.status.success() {
        Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&ended.stderr).into_owned()))
    }
}

pub(crate) fn run(arguments: &[&str]) {
    output(arguments)
        .unwrap_or_else(|error| panic!("Home Assistant's script {arguments:?}: {error}"));
}

/// What Home Assistant shows of the devices. It calls the lamp of m0 `switch.m0_lamp`.
pub(crate) fn view(model: &Model) -> View {
    views::view("Home Assistant".to_owned(), Scope::Devices, says(model))
}

fn says(model: &Model) -> io::Result<Table> {
    let text = output(&["states", "m"])?;
    let states: BTreeMap<&str, &str> =
        text.lines().filter_map(|line| line.split_once(' ')).collect();
    let mut table = Table::new();
    for (entity, state) in states {
        let Some((domain, name)) = entity.split_once('.') else { continue };
        let Some((board, device)) = name.split_once('_').filter(|(board, _)| board.len() == 2)
        else {
            continue;
        };
        let known = board[1..].parse().ok().and_then(|at: usize| model.boards.get(at));
        let says = match (state, known) {
            ("unavailable", Some(board)) if board.process != Process::Runs => "away",
            ("unavailable", _) => "failed",
            (state, _) => state,
        };
        // The slider of a dimmer tells its level, and the switch only whether it is on.
        match (domain, device.strip_suffix("_level")) {
            ("number", Some(device)) => {
                drop(table.insert(format!("{board}/{device}"), level(says)))
            }
            ("switch", None) if device == "dimmer" => {}
            ("switch" | "binary_sensor" | "sensor", None) => {
                drop(table.insert(format!("{board}/{device}"), says.to_owned()));
            }
            _ => {}
        }
    }
    Ok(table)
}

/// A percentage in the words of Solder.
fn level(percent: &str) -> String {
    match percent.parse::<f64>() {
        Ok(0.0) => "off".to_owned(),
        Ok(100.0) => "on".to_owned(),
        Ok(percent) => format!("{percent}%"),
        Err(_) => percent.to_owned(),
    }
}
