//! What each view says of the devices, in the same words: the state, `failed` or `away`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use serde_json::Value;
use test_support::http::{Connection, Request, Stream};

use super::boards::Boards;
use super::model::{CABLE, Kind, Model, Process, full, other};

/// By `m0/lamp`. A wire is an entry, too: `m0/lamp from m1/button`.
pub(crate) type Table = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) name: String,
    pub(crate) scope: Scope,
    /// The error: the view did not answer.
    pub(crate) says: Result<Table, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All devices and their wires.
    Whole,
    /// All devices.
    Devices,
    /// The devices that it names.
    Part,
}

pub(crate) fn view(name: String, scope: Scope, says: io::Result<Table>) -> View {
    View { name, scope, says: says.map_err(|error| error.to_string()) }
}

fn wrong(text: impl Into<String>) -> io::Error {
    io::Error::other(text.into())
}

/// A device as JSON, as commands and the page have it.
fn add(table: &mut Table, name: &str, device: &Value) {
    let text = |field: &str| device[field].as_str().unwrap_or_default().to_owned();
    let mut says = match &*text("health") {
        "healthy" => text("state"),
        other => other.to_owned(),
    };
    if let Some(wanted) = device["wanted"]["level"].as_str().filter(|_| says != "away") {
        says += &format!(", but {wanted} is wanted");
    }
    table.insert(name.to_owned(), says);
    for (input, does) in device["wires"].as_object().into_iter().flatten() {
        table.insert(format!("{name} from {input}"), does.as_str().unwrap_or_default().to_owned());
    }
}

fn of_overview(text: &str) -> io::Result<Table> {
    let overview: Value = serde_json::from_str(text)?;
    let mut table = Table::new();
    for (name, device) in overview["devices"].as_object().into_iter().flatten() {
        add(&mut table, name, device);
    }
    Ok(table)
}

/// Asks several boards at the same time.
fn at_once(boards: &[usize], ask: impl Fn(usize) -> Vec<View> + Sync) -> Vec<View> {
    thread::scope(|scope| {
        let asking: Vec<_> = boards.iter().map(|at| scope.spawn(|| ask(*at))).collect();
        asking.into_iter().flat_map(|asked| asked.join().expect("an account")).collect()
    })
}

impl Boards {
    /// Asks the boards that run.
    pub(crate) fn views(&self, model: &Model, pages: &[Page]) -> Vec<View> {
        at_once(&model.running(), |at| {
            let devices =
                self.http(at, "GET", "/devices", "").and_then(|(_, text)| of_overview(&text));
            let mut views = vec![
                view(format!("the cables of m{at}"), Scope::Part, self.cables(at, model)),
                view(format!("GET /devices at m{at}"), Scope::Whole, devices),
                view(format!("the page of m{at}"), Scope::Whole, pages[at].says()),
            ];
            if model.has_majority() {
                views.push(view(format!("the keys at m{at}"), Scope::Whole, self.keys(at)));
            }
            views
        })
    }

    /// The views that take more time: commands, and pigpio's protocol for the lines of each board.
    pub(crate) fn slow_views(&self, model: &Model) -> Vec<View> {
        let running = model.running();
        at_once(&running, |at| {
            let lines = |of: &usize| {
                let name = format!("pigpio's protocol at m{at} for m{of}");
                view(name, Scope::Part, self.lines(at, *of, model))
            };
            let list = |flags: &[&str]| match self.solder(at, &[&["gpio", "list"], flags].concat())
            {
                (0, text, _) => Ok(text),
                (_, _, errors) => Err(wrong(errors)),
            };
            let json = list(&["-w", "json"]).and_then(|text| of_overview(&text));
            let lists = [
                view(format!("gpio list -w json at m{at}"), Scope::Whole, json),
                view(
                    format!("gpio list at m{at}"),
                    Scope::Devices,
                    list(&[]).map(|text| of_columns(&text)),
                ),
            ];
            lists.into_iter().chain(running.iter().map(lines)).collect()
        })
    }

    /// What the inputs at the other ends say of the outputs.
    fn cables(&self, at: usize, model: &Model) -> io::Result<Table> {
        let (mut pigpio, mut table) = (self.pigpio(at, at)?, Table::new());
        for (name, device) in &model.boards[at].devices {
            if let Kind::Output { line, is_active_low } = device.kind {
                let is_high = pigpio.read(line + CABLE)? == 1;
                let state = if is_high == is_active_low { "off" } else { "on" };
                table.insert(full(at, name), state.to_owned());
            }
        }
        Ok(table)
    }

    fn lines(&self, at: usize, of: usize, model: &Model) -> io::Result<Table> {
        let (mut pigpio, mut table) = (self.pigpio(at, of)?, Table::new());
        for (name, device) in &model.boards[of].devices {
            if let Some(line) = device.kind.line() {
                let level = match pigpio.read(line)? {
                    0 => "off".to_owned(),
                    1 => "on".to_owned(),
                    error => format!("error {error}"),
                };
                table.insert(full(of, name), level);
            }
        }
        Ok(table)
    }

    /// The keys below `devices/`. Those of devices that no board lists are named as they are.
    fn keys(&self, at: usize) -> io::Result<Table> {
        let rows = self
            .cluster
            .client(at)
            .prefix(b"devices/")
            .map_err(|error| wrong(format!("{error:?}")))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let keys: BTreeMap<String, String> = rows
            .kvs
            .iter()
            .map(|row| (text(&row.key["devices/".len()..]), text(&row.value)))
            .collect();
        let mut table = Table::new();
        for (board, list) in keys.iter().filter(|(key, _)| !key.contains('/')) {
            let list: Value = serde_json::from_str(list)?;
            for name in list["devices"].as_object().into_iter().flatten().map(|(name, _)| name) {
                let name = format!("{board}/{name}");
                let state = keys.get(&name).map_or("away", |state| state);
                let info: Value = keys
                    .get(&format!("{name}/info"))
                    .map_or(Ok(Value::Null), |info| serde_json::from_str(info))?;
                let set =
                    keys.get(&format!("{name}/set")).filter(|set| state != "away" && *set != state);
                let says = match (info["state"].as_str(), set) {
                    (Some(other), _) if other != state => {
                        format!("{state}, and {other} in its info")
                    }
                    (_, Some(set)) => format!("{state}, but its set is {set}"),
                    _ if state == "unknown" => "failed".to_owned(),
                    _ => state.to_owned(),
                };
                table.insert(name, says);
            }
        }
        for (key, value) in keys.iter().filter(|(key, _)| key.contains('/')) {
            let parts: Vec<&str> = key.splitn(4, '/').collect();
            let device = parts[..2].join("/");
            match parts[2..] {
                // Wires of devices that are gone stay.
                ["wire", input] if table.contains_key(&device) => {
                    table.insert(format!("{device} from {input}"), value.clone());
                }
                ["wire", _] => {}
                _ if !table.contains_key(&device) => {
                    drop(table.insert(format!("the key {key}"), value.clone()))
                }
                _ => {}
            }
        }
        Ok(table)
    }
}

/// The plain form of `gpio list`. Lines that no device has are left out.
fn of_columns(text: &str) -> Table {
    let rows = text.lines().skip(1).filter(|row| !row.starts_with("Note: "));
    let row = |row: &str| {
        let mut words = row.split_whitespace();
        let (name, state) = (words.next()?, words.next()?);
        let is_free = name.contains("/GPIO") && ["input", "output"].contains(&state);
        let says = match row {
            _ if row.contains(" is offline") => "away",
            _ if row.contains("cut off") => "away",
            _ if state == "unknown" => "failed",
            _ => state,
        };
        (!is_free).then(|| (name.to_owned(), says.to_owned()))
    };
    rows.filter_map(row).collect()
}

/// A browser that shows the page of one board the whole time, and connects again when that was
/// away.
pub(crate) struct Page {
    table: Arc<Mutex<Result<Table, String>>>,
    is_closed: Arc<AtomicBool>,
}

impl Page {
    pub(crate) fn open(boards: &Boards, at: usize) -> Page {
        let (table, is_closed) =
            (Arc::new(Mutex::new(Err("nothing yet".to_owned()))), Arc::new(AtomicBool::new(false)));
        let (address, seen, ended) = (boards.cluster.address(at), table.clone(), is_closed.clone());
        thread::spawn(move || {
            while !ended.load(Ordering::Relaxed) {
                let shown = Connection::open(address)
                    .and_then(|connection| follow(connection, &seen, &ended));
                *seen.lock().expect("no panic holds it") =
                    Err(format!("the page is cut off: {shown:?}"));
                thread::sleep(Duration::from_millis(200));
            }
        });
        Page { table, is_closed }
    }

    fn says(&self) -> io::Result<Table> {
        self.table.lock().expect("no panic holds it").clone().map_err(wrong)
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

fn follow(
    connection: Connection,
    seen: &Mutex<Result<Table, String>>,
    ended: &AtomicBool,
) -> io::Result<()> {
    let mut stream = Stream::open(connection, &Request::get("/page/events?show=devices"))?;
    let (mut event, mut known) = (String::new(), BTreeMap::<String, Value>::new());
    while let Some(line) = stream.message()?.filter(|_| !ended.load(Ordering::Relaxed)) {
        let line = String::from_utf8_lossy(&line).into_owned();
        if let Some(name) = line.strip_prefix("event: ") {
            event = name.to_owned();
        }
        let Some(data) = line.strip_prefix("data: ").filter(|_| event == "devices") else {
            continue;
        };
        let data: Value = serde_json::from_str(data)?;
        if data["all"] == true {
            known.clear();
        }
        for item in data["items"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|item| item.get("device").is_some())
        {
            let name = format!(
                "{}/{}",
                item["board"].as_str().unwrap_or_default(),
                item["name"].as_str().unwrap_or_default()
            );
            match &item["device"] {
                Value::Null => drop(known.remove(&name)),
                device => drop(known.insert(name, device.clone())),
            }
        }
        if data["more"] != true {
            let mut table = Table::new();
            known.iter().for_each(|(name, device)| add(&mut table, name, device));
            *seen.lock().expect("no panic holds it") = Ok(table);
        }
    }
    Ok(())
}

/// What all devices and wires may be now: for each the states that are possible.
pub(crate) fn expected(model: &Model) -> BTreeMap<String, Vec<String>> {
    let mut expected = BTreeMap::new();
    for (at, board) in model.boards.iter().enumerate() {
        for (name, device) in &board.devices {
            let states = match device.kind {
                _ if board.process != Process::Runs => vec!["away".to_owned()],
                // Computed from what drives the cable.
                Kind::End { line } => match model.output_at(at, line - CABLE) {
                    Some((_, output)) => output
                        .possible()
                        .into_iter()
                        .map(|state| end(&state, output.kind))
                        .collect(),
                    None => vec!["off".to_owned()],
                },
                _ => device.possible().into_iter().collect(),
            };
            expected.insert(full(at, name), states);
        }
    }
    for ((output, input), wire) in &model.wires {
        let (board, name) = Model::split(output);
        if model.boards[board].devices.contains_key(name) {
            expected.insert(format!("{output} from {input}"), vec![wire.does.to_owned()]);
        }
    }
    expected
}

/// The level at the other end of an output's cable.
fn end(state: &str, output: Kind) -> String {
    match output {
        Kind::Output { is_active_low: true, .. } => other(state).to_owned(),
        _ => state.to_owned(),
    }
}
