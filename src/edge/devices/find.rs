//! Resolves a name that a user has typed to a device or a free line.

use solder_control::device::{DeviceName, Overview};

use super::names::{device_name, line_of_pin};

/// Looks for a device by exact name, then by name in any letter case, then by line. Finally it looks for a free line. A
/// board can also be given by its hostname. The error is a message for the user.
pub fn find(given: &str, overview: &Overview) -> Result<DeviceName, String> {
    let wanted = device_name(given)?;
    let board = board(&wanted.board, overview).ok_or_else(|| {
        format!("no board {:?} has published devices: see `solder gpio list`", wanted.board)
    })?;
    let line = line_of_pin(&wanted.name)?;
    let all = overview.devices.iter().filter_map(|(name, state)| Some((DeviceName::exact(name)?, state)));
    let own = || all.clone().filter(|(name, _)| name.board == board);
    let lines = overview.boards.get(&board).map(|board| &*board.lines).unwrap_or_default();
    let place = lines.iter().find(|known| known.name == line).map(|known| &known.place);
    let exact = own().find(|(name, _)| name.name == wanted.name);
    let alike = || own().find(|(name, _)| name.name.to_lowercase() == wanted.name.to_lowercase());
    let by_line = || own().find(|(_, state)| state.line == line || place == Some(&state.line));
    if let Some((name, _)) = exact.or_else(alike).or_else(by_line) {
        return Ok(name);
    }
    if let Some(free) = lines.iter().find(|free| free.name == line || free.place == line) {
        return Ok(DeviceName::new(&board, &free.name));
    }
    let names: Vec<String> = own().map(|(name, _)| name.to_string()).collect();
    let names = if names.is_empty() { "no devices".to_owned() } else { names.join(", ") };
    Err(format!("{wanted} is not there: {board} has {names}"))
}

fn board(given: &str, overview: &Overview) -> Option<String> {
    let of_devices = overview.devices.keys().filter_map(|name| name.split_once('/')).map(|(board, _)| board);
    let names = || overview.boards.keys().map(String::as_str).chain(of_devices.clone());
    let exact = names().find(|name| *name == given);
    let alike = || names().find(|name| name.to_lowercase() == given.to_lowercase());
    let mut boards = overview.boards.iter();
    let by_host = || Some(&**boards.find(|(_, one)| one.host.to_lowercase() == given.to_lowercase())?.0);
    exact.or_else(alike).or_else(by_host).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_control::device::{BoardOverview, ListedLine, State};

    #[test]
    fn an_exact_name_wins() {
        let state = |line: &str| State { line: line.into(), ..State::default() };
        let line = |name: &str, place: &str| ListedLine {
            name: name.into(),
            place: place.into(),
            ..ListedLine::default()
        };
        let lines =
            vec![line("GPIO17", "simulated:17"), line("GPIO5", "simulated:5"), line("GPIO6", "simulated:6")];
        let overview = Overview {
            devices: [
                ("Kitchen/Lamp", "GPIO17"),
                ("Kitchen/lamp", "simulated:6"),
                ("Kitchen/GPIO4", "GPIO5"),
                ("hall/bell", "GPIO17"),
            ]
            .map(|(name, line)| (name.to_owned(), state(line)))
            .into(),
            boards: [(
                "Kitchen".to_owned(),
                BoardOverview { host: "corridor".into(), lines, protocol: 1, ..BoardOverview::default() },
            )]
            .into(),
            notes: Vec::new(),
        };
        for (given, found) in [
            ("Kitchen/lamp", "Kitchen/lamp"),
            ("Kitchen/Lamp", "Kitchen/Lamp"),
            ("kitchen/LAMP", "Kitchen/Lamp"),
            ("corridor/lamp", "Kitchen/lamp"),
            ("kitchen/pin11", "Kitchen/Lamp"),
            ("kitchen/gpio6", "Kitchen/lamp"),
            // A device's name may look like the name of a line.
            ("kitchen/GPIO4", "Kitchen/GPIO4"),
            ("hall/gpio17", "hall/bell"),
        ] {
            assert_eq!(find(given, &overview).map(|name| name.to_string()).as_deref(), Ok(found), "{given}");
        }
        assert!(find("attic/lamp", &overview).is_err_and(|error| error.contains("no board \"attic\"")));
        assert!(find("hall/lamp", &overview).is_err_and(|error| error.contains("hall has hall/bell")));
    }
}
