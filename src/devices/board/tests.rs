use super::{reports::Outgoing, *};
use crate::{
    device::ListedLine,
    types::{CompareValue, KeyRev, TxnOp},
};

fn record(key: &str, value: &str, revision: i64) -> RevRecord {
    RevRecord {
        rev: KeyRev::new(revision, 0),
        key: key.into(),
        value: value.into(),
        create: Revision(revision),
        version: 1,
        lease: LeaseId::NONE,
        tombstone: false,
    }
}

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The kitchen, which has a lamp and the majority. Its first report is made.
fn kitchen() -> Board {
    let mut board = Board::new("kitchen");
    let level = board.add_output(s(0), ("lamp", "GPIO17"), Rules::default(), (None, None), None);
    board.drove(s(0), "lamp", level, Ok(()));
    board.set_levels("lamp", false, true);
    board.add_input(s(0), ("button", "GPIO27"), Some(false), Revision(0));
    board.outputs.majority(s(0), true);
    report(&mut board, s(0));
    board
}

/// Lets the hardware do what it should.
fn work(board: &mut Board, now: Duration, effects: Vec<Effect>) {
    for effect in effects {
        let Effect::Drive(name, level) = effect else { panic!("{effect:?}") };
        board.drove(now, &name, level, Ok(()));
    }
}

/// Also if a device has been renamed, and the last command under its old name arrives late.
#[test]
fn the_error_of_a_command_ends_with_it() {
    let mut board = kitchen();
    let command = record("devices/kitchen/lamb/set", "on", 5);
    let claims = board.hear(s(0), &command);
    assert_eq!(claims, [Effect::Claim("lamb".into(), Revision(5), "on".into())]);
    board.refuse("lamb", Revision(5), "this board has no such device or line");
    let told = board.report(s(0), LeaseId(1)).expect("an error");
    assert_eq!(told.names, ["lamb"]);
    board.hear(s(0), &RevRecord { tombstone: true, ..record("devices/kitchen/lamb/set", "", 6) });
    let request = board.report(s(0), LeaseId(1)).expect("it is deleted").request;
    let deleted = request.success.iter().map(|op| match op {
        TxnOp::DeleteRange(delete) => String::from_utf8_lossy(&delete.range.key).into_owned(),
        op => panic!("{op:?}"),
    });
    assert_eq!(deleted.collect::<Vec<_>>(), ["devices/kitchen/lamb", "devices/kitchen/lamb/info"]);
}

/// The board was killed just after it had obeyed, and its own store lacks what it wrote then.
#[test]
fn the_level_from_before_does_not_replace_a_command_that_may_count() {
    let mut board = Board::new("kitchen");
    let limited = RevRecord { lease: LeaseId(7), ..record("devices/kitchen/lamp/set", "on", 5) };
    let level = board.add_output(s(0), ("lamp", "GPIO17"), Rules::default(), (Some(&limited), None), None);
    board.drove(s(0), "lamp", level, Ok(()));
    board.has_begun = true;
    board.outputs.majority(s(0), true);
    let written = record("devices/kitchen/lamp/set", "on", 6);
    board.hear(s(0), &record("devices/kitchen/lamp/reason", "by a client", 6));
    board.unconfirmed.insert(written.key.clone(), Revision(6));
    let sets = |report: Option<Outgoing>| {
        let is_set = |op: &TxnOp| matches!(op, TxnOp::Txn(_));
        report.map_or(0, |report| report.request.success.iter().filter(|op| is_set(op)).count())
    };
    assert_eq!(sets(board.report(s(0), LeaseId(1))), 0);
    assert_eq!(board.untold(), None, "nothing is due until the cluster has answered");
    board.unconfirmed.clear();
    let effects = board.confirm(s(0), &written);
    work(&mut board, s(0), effects);
    assert_eq!(board.level("lamp"), Some(Level::ON));
    assert_eq!(sets(board.report(s(0), LeaseId(1))), 0, "the cluster knows it");
}

/// The keys of the next report with their values, and the conditions of those that have one.
fn report(board: &mut Board, now: Duration) -> Vec<String> {
    let Some(report) = board.report(now, LeaseId(7)) else { return Vec::new() };
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let mut lines = Vec::new();
    let mut puts = |ops: &[TxnOp], condition: &str| {
        for op in ops {
            if let TxnOp::Put(put) = op
                && !put.key.ends_with(b"/info")
                && !put.key.ends_with(b"/kitchen")
            {
                lines.push(format!(
                    "{}={}{condition}",
                    &text(&put.key)["devices/kitchen".len()..],
                    text(&put.value)
                ));
            }
        }
    };
    for op in &report.request.success {
        match op {
            TxnOp::Txn(txn) => {
                let CompareValue::Mod(revision) = &txn.compare[0].value else { panic!("{txn:?}") };
                puts(&txn.success, &format!(" if {revision}"));
            }
            op => puts(std::slice::from_ref(op), ""),
        }
    }
    lines
}

/// What is reported of a device: its state, what is wanted, by what it has its state, and what is wrong.
fn told(board: &Board, name: &str) -> [String; 4] {
    let report = board.report_of(s(0), name).expect("it is a device");
    [report.state, report.wanted, report.by, report.error]
}

#[test]
fn a_command_is_carried_out_and_reported() {
    let mut board = kitchen();
    board.hear(s(1), &record("devices/kitchen/lamp/asked", "access phone", 5));
    let effects = board.hear(s(1), &record("devices/kitchen/lamp/set", "on", 5));
    assert_eq!(effects, [Effect::Drive("lamp".into(), Level::ON)]);
    assert_eq!(told(&board, "lamp")[..2], ["off", "on"], "the hardware has not done it yet");
    work(&mut board, s(1), effects);
    assert_eq!(told(&board, "lamp"), ["on", "", "access phone", ""]);
    // The reason is newer than `set`, so readers know that the command does not wait.
    assert_eq!(report(&mut board, s(1)), ["/lamp/reason=access phone if 5", "/lamp=on"]);
    assert_eq!(board.untold(), None);
}

/// After a restart such a command would count as none, and the lamp would go off.
#[test]
fn what_is_no_level_for_the_lamp_changes_nothing_and_is_replaced() {
    let mut board = kitchen();
    let effects = board.hear(s(1), &record("devices/kitchen/lamp/set", "on", 5));
    work(&mut board, s(1), effects);
    report(&mut board, s(1));
    for (revision, text, error) in [(6, "maybe", "is no level"), (8, "50%", "can only be on or off, not 50%")]
    {
        assert_eq!(board.hear(s(2), &record("devices/kitchen/lamp/set", text, revision)), []);
        let [state, wanted, _, refusal] = told(&board, "lamp");
        assert!(state == "on" && wanted.is_empty() && refusal.contains(error), "{state} {wanted} {refusal}");
        let shared = format!("/lamp/set=on if {revision}");
        assert!(report(&mut board, s(2)).contains(&shared));
        board.hear(s(3), &record("devices/kitchen/lamp/reason", "x", revision + 1));
        assert_eq!(board.hear(s(3), &record("devices/kitchen/lamp/set", "on", revision + 1)), []);
        assert!(told(&board, "lamp")[3].contains(error), "its own write answers no client");
    }
}

#[test]
fn hardware_that_is_missing_has_no_state() {
    let mut board = kitchen();
    let level = board.add_output(s(0), ("fan", "GPIO5"), Rules::default(), (None, None), None);
    board.drove(s(0), "fan", level, Err("there is no chip".into()));
    let effects = board.hear(s(1), &record("devices/kitchen/fan/set", "on", 5));
    assert_eq!(told(&board, "fan"), ["unknown", "on", "", "there is no chip"], "a new command mends nothing");
    board.drove(s(1), "fan", Level::ON, Err("there is no chip".into()));
    assert_eq!(effects, [Effect::Drive("fan".into(), Level::ON)]);
    board.drove(s(9), "fan", Level::ON, Ok(()));
    assert_eq!(told(&board, "fan"), ["on", "", CLIENT, ""]);
    // A second command for the same level lets the hardware try again.
    board.drove(s(10), "fan", Level::ON, Err("the chip is gone".into()));
    let again = board.hear(s(11), &record("devices/kitchen/fan/set", "on", 7));
    assert_eq!(again, [Effect::Drive("fan".into(), Level::ON)]);
}

#[test]
fn a_command_with_a_limit_counts_once_it_is_confirmed() {
    let mut board = kitchen();
    let limited = RevRecord { lease: LeaseId(9), ..record("devices/kitchen/lamp/set", "on", 5) };
    assert_eq!(board.hear(s(1), &limited), [Effect::Confirm(limited.key.clone(), Revision(5))]);
    let effects = board.confirm(s(1), &limited);
    assert_eq!(effects, [Effect::Drive("lamp".into(), Level::ON)]);
    work(&mut board, s(1), effects);
    // It is written anew, so that it stays when the lease ends.
    assert_eq!(report(&mut board, s(1)), ["/lamp/reason=a client if 5", "/lamp/set=on if 5", "/lamp=on"]);
    // The cluster knows the command as carried out once the board hears its own write.
    board.hear(s(1), &record("devices/kitchen/lamp/reason", "a client", 6));
    assert_eq!(board.hear(s(1), &record("devices/kitchen/lamp/set", "on", 6)), []);
    // Another one ends before the board hears of it.
    let limited = RevRecord { lease: LeaseId(10), ..record("devices/kitchen/lamp/set", "off", 8) };
    assert_eq!(board.hear(s(9), &limited), [Effect::Confirm(limited.key.clone(), Revision(8))]);
    let ended = RevRecord { tombstone: true, ..record("devices/kitchen/lamp/set", "", 9) };
    assert_eq!(board.hear(s(9), &ended), []);
    assert_eq!(told(&board, "lamp")[0], "on");
    assert!(report(&mut board, s(9)).contains(&"/lamp/set=on if 0".to_owned()), "its own level comes back");
}

#[test]
fn a_press_ends_with_its_client() {
    let mut board = kitchen();
    let press = |value: &str, revision| RevRecord {
        lease: LeaseId(9),
        ..record("devices/kitchen/button/press", value, revision)
    };
    let ended = |revision| RevRecord { tombstone: true, ..press("", revision) };
    // The client has withdrawn it, because the board did not answer.
    assert_eq!(board.hear(s(1), &press("on", 5)), [Effect::Confirm(ended(5).key, Revision(5))]);
    assert_eq!(board.hear(s(1), &ended(6)), []);
    let play = |level| [Effect::Play("button".into(), level)];
    assert_eq!(board.confirm(s(2), &press("on", 7)), play(Level::ON));
    assert_eq!(board.hear(s(22), &ended(8)), play(Level::OFF), "it was never released");
    assert_eq!(board.confirm(s(23), &press("on", 9)), play(Level::ON));
    assert_eq!(board.confirm(s(24), &press("off", 10)), play(Level::OFF));
    assert_eq!(board.hear(s(44), &ended(11)), []);
}

#[test]
fn reports_that_others_delete_or_overwrite_come_again() {
    let mut board = kitchen();
    let own = RevRecord { lease: LeaseId(7), ..record("devices/kitchen/lamp", "off", 5) };
    board.hear(s(1), &own);
    assert_eq!(board.untold(), None);
    let deleted = RevRecord { tombstone: true, ..record("devices/kitchen/lamp", "", 6) };
    board.hear(s(1), &deleted);
    assert_eq!(report(&mut board, s(1)), ["/lamp=off"]);
    // A second board of the same name would answer each report with its own.
    let foreign = record("devices/kitchen/lamp", "purple", 8);
    board.hear(s(1), &foreign);
    assert_eq!(report(&mut board, s(1)), [""; 0]);
    assert_eq!(board.next(), Some(s(2)));
    board.tick(s(2));
    assert_eq!(report(&mut board, s(2)), ["/lamp=off"]);
    board.hear(s(3), &foreign);
    assert_eq!(board.next(), Some(s(4)), "the pause doubles");
    board.hear(s(9), &own);
    // The same for the list, once the board has begun.
    board.has_begun = true;
    let list = |board: &mut Board, second| {
        let written = board.report(s(second), LeaseId(7)).map(|report| report.request.success);
        written.is_some_and(|ops| {
            ops.iter().any(|op| matches!(op, TxnOp::Put(put) if put.key.ends_with(b"/kitchen")))
        })
    };
    board.tick(s(9));
    list(&mut board, 9);
    for (second, is_written) in [(10, true), (10, false), (11, true)] {
        board.hear(s(second), &record("devices/kitchen", "{}", 9));
        board.tick(s(second));
        assert_eq!(list(&mut board, second), is_written, "{second}");
    }
}

#[test]
fn a_wire_writes_set_and_its_reason_together() {
    let mut board = kitchen();
    board.hear(s(1), &record("devices/kitchen/lamp/set", "off", 5));
    board.hear(s(1), &record("devices/kitchen/lamp/wire/kitchen/button", "toggle", 6));
    report(&mut board, s(1));
    let effects = board.sense(s(2), "button", Change { is_on: true, edges: 1 });
    work(&mut board, s(2), effects);
    let expected =
        ["/lamp/reason=wire from kitchen/button if 5", "/lamp/set=on if 5", "/button=on", "/lamp=on"];
    assert_eq!(report(&mut board, s(2)), expected);
    // The board knows its own command by the reason, which has the same revision.
    board.hear(s(3), &record("devices/kitchen/lamp/reason", "wire from kitchen/button", 7));
    assert_eq!(board.hear(s(3), &record("devices/kitchen/lamp/set", "on", 7)), []);
    assert_eq!(report(&mut board, s(3)), ["/lamp=on"]);
}

#[test]
fn what_a_program_switches_is_reported_once_it_is_quiet() {
    let mut board = kitchen();
    for (second, level) in [(1, Level::ON), (2, Level::OFF), (3, Level::ON)] {
        let effects = board.command(s(second), "lamp", level);
        work(&mut board, s(second), effects);
        assert_eq!(report(&mut board, s(second)), [""; 0]);
    }
    assert_eq!(board.untold(), Some(s(5)));
    let reason = "/lamp/reason=a program, by pigpio's protocol if 0";
    assert_eq!(report(&mut board, s(5)), [reason, "/lamp/set=on if 0", "/lamp=on"]);
}

#[test]
fn an_output_is_reported_once_its_program_has_ended() {
    let mut board = kitchen();
    board.hear(s(1), &record("devices/kitchen/lamp/set", "on", 5));
    board.hold_report("lamp", s(9));
    assert_eq!(report(&mut board, s(2)), [""; 0]);
    assert_eq!(board.untold(), Some(s(9)));
    board.ran(s(3), "lamp", Level::ON, Some("it is stuck".into()));
    board.release_report("lamp");
    assert_eq!(told(&board, "lamp"), ["off", "on", "the start of its board", "it is stuck"]);
    board.ran(s(4), "lamp", Level::ON, None);
    assert_eq!(report(&mut board, s(4)), ["/lamp/reason=a client if 5", "/lamp=on"]);
}

#[test]
fn lost_edges_count_as_presses() {
    let mut board = kitchen();
    for (is_on, edges, presses) in [(true, 1, 1), (true, 2, 2), (false, 3, 3), (false, 2, 4)] {
        board.sense(s(1), "button", Change { is_on, edges });
        assert_eq!(board.devices["button"].known.presses, presses, "{is_on} after {edges}");
    }
}

#[test]
fn a_name_that_is_no_device_is_claimed_or_refused() {
    let mut board = kitchen();
    let claim = Effect::Claim("GPIO5".into(), Revision(5), "on".into());
    assert_eq!(board.hear(s(1), &record("devices/kitchen/GPIO5/set", "on", 5)), [claim]);
    board.refuse("GPIO5", Revision(5), "there is none");
    assert_eq!(report(&mut board, s(1)), ["/GPIO5=unknown"]);
    assert_eq!(board.devices["GPIO5"].set, Revision(5), "its client waits for that");
}

#[test]
fn only_inputs_can_be_pressed() {
    let mut board = kitchen();
    board.list.lines = vec![ListedLine { name: "GPIO5".into(), ..ListedLine::default() }];
    let press = |board: &mut Board, name: &str, revision| {
        board.hear(s(1), &record(&format!("devices/kitchen/{name}/press"), "on", revision))
    };
    assert_eq!(press(&mut board, "button", 5), [Effect::Play("button".into(), Level::ON)]);
    for (name, why) in [("lamp", "it is an output"), ("GPIO5", "it is a free line"), ("x", "no such device")]
    {
        assert_eq!(press(&mut board, name, 6), []);
        assert!(told(&board, name)[3].contains(why), "{:?}", told(&board, name));
        assert_eq!(board.devices[name].set, Revision(6), "its client waits for that");
    }
}

/// A clock that is set after the start makes times known, or corrects them.
#[test]
fn since_when() {
    let mut board = kitchen();
    let since = |board: &Board| board.report_of(s(0), "lamp").expect("a device").since;
    assert_eq!(since(&board), "");
    board.set_clock(Clock { zero_s: Some(1_800_000_000) });
    assert_eq!(since(&board), crate::logging::utc(1_800_000_000));
    assert_eq!(report(&mut board, s(1)), ["/button=off", "/lamp=off"]);
    board.set_clock(Clock { zero_s: Some(1_800_000_001) });
    assert_eq!(board.untold(), None);
    let effects = board.order(s(9), "lamp", Level::ON, "x");
    work(&mut board, s(9), effects);
    assert_eq!(since(&board), crate::logging::utc(1_800_000_009));
}
