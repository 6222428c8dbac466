//! Chooses what the help shows first: the common commands, the everyday flags and the examples.

/// A heading with its top-level commands.
pub(super) type Group = (&'static str, &'static [&'static str]);

/// The commands in `solder --help`, which must fit on one screen.
pub(super) const COMMON_COMMANDS: &[Group] = &[
    ("Get started", &["demo", "serve", "status"]),
    ("Keys", &["get", "put", "del", "ls", "watch"]),
    ("Devices and services", &["gpio", "service", "render"]),
    ("Cluster", &["invite", "join", "discovery", "member", "access", "login"]),
    ("Maintenance", &["check-config", "reload", "backup", "restore", "recover"]),
];

/// The commands in `solder help --all`.
pub(super) const ALL_COMMANDS: &[Group] = &[
    (
        "Run a board",
        &[
            "status",
            "serve",
            "join",
            "check-config",
            "check-downgrade",
            "reload",
            "discovery",
            "demo",
        ],
    ),
    ("Devices and services", &["gpio", "service"]),
    ("Keys", &["get", "put", "del", "ls", "txn", "watch", "lease", "export", "import"]),
    ("Built on keys", &["lock", "elect", "render", "queue", "mirror"]),
    ("Cluster", &["invite", "member", "endpoint", "check", "cluster", "alarm", "move-leader"]),
    ("Access control", &["access", "login", "logout", "auth", "user", "role"]),
    ("Backup and recovery", &["backup", "recover", "restore"]),
    ("Storage", &["compaction", "defrag", "snapshot", "wal"]),
    ("Run by the systemd service", &["run-device", "fail-safe", "copy-config"]),
    ("Other", &["version", "completion", "man"]),
];

/// The older forms of rules, which only `solder help --all` lists. clap's `hide` would also remove
/// their man pages and completions.
const OLDER_FORMS: &[&str] = &["gpio schedule", "gpio combine", "gpio wires"];

/// Leads from a problem to its command, in the help of each command that a user may try first.
pub(crate) const AFTER_A_LOSS: &str = "If you have lost:
  a key         solder get KEY --rev REVISION         (shows a recent value)
  an older key  sudo solder export KEY --backup FILE  (shows the saved value)
  one SD card   sudo solder join --from-backup FILE   (on the new card)
  the quorum    sudo solder recover                   (on a surviving board)
  all SD cards  sudo solder restore FILE              (then join the others)";

/// Example command lines, one per line. Each appears in the help of the command that it starts
/// with. `-h` shows only the first few.
pub(crate) const EXAMPLES: &str = include_str!("../examples.txt");

pub(super) fn is_older_form(command: &str) -> bool {
    OLDER_FORMS.contains(&command)
}

/// The flags that `-h` shows, for a command that has too many for one screen.
pub(super) fn everyday_flags(command: &str) -> Option<&'static [&'static str]> {
    Some(match command {
        "serve" => &[
            "config-file",
            "name",
            "data-dir",
            "listen-client-urls",
            "discovery",
            "board",
            "gpio",
            "log-level",
        ],
        "check-config" => &["config-file", "board"],
        "gpio add" => &[
            "line",
            "output",
            "input",
            "sensor",
            "virtual",
            "active-low",
            "bias",
            "pulse",
            "failsafe",
            "longest-on",
        ],
        "gpio edit" => {
            &["unset", "line", "active-low", "bias", "failsafe", "longest-on", "min-on", "min-off"]
        }
        "gpio wire" | "gpio wires add" | "gpio automations add wire" => {
            &["toggle", "set", "on", "hold", "pause", "resume", "remove"]
        }
        "service add" => &["port", "id", "address", "check", "interval", "tag"],
        "service run" => &["port", "id", "address", "tag"],
        "get" => &["prefix", "limit", "rev", "keys-only", "print-value-only"],
        "put" => &["ttl", "lease", "prev-kv", "if-absent", "if-value", "if-rev"],
        "watch" => &["prefix", "rev", "prev-kv", "now", "once"],
        "invite" => &["ttl", "uses", "card", "name", "package", "config"],
        "restore" => &["dry-run", "data-only", "yes", "accesses"],
        "snapshot restore" => {
            &["data-dir", "name", "initial-cluster", "initial-advertise-peer-urls"]
        }
        _ => return None,
    })
}

/// The examples of a command, such as `member add`. A group of commands has the first example of
/// each.
pub(super) fn examples(name: &str, command: &clap::Command) -> Vec<&'static str> {
    let lines = EXAMPLES.lines().filter(|line| runs(line, name));
    if !command.is_subcommand_required_set() {
        return lines.collect();
    }

    let mut remaining: Vec<String> =
        command.get_subcommands().map(|inner| full_name(name, inner.get_name())).collect();
    remaining.retain(|inner| !is_older_form(inner));

    let mut firsts = Vec::new();
    for line in lines {
        if let Some(index) = remaining.iter().position(|inner| runs(line, inner)) {
            remaining.swap_remove(index);
            firsts.push(line);
        }
    }
    firsts
}

/// Joins the words of a command's name. The name of the program itself is empty.
pub(super) fn full_name(parent: &str, word: &str) -> String {
    format!("{parent} {word}").trim().to_owned()
}

/// Whether an example runs the command `name` or one of its subcommands.
fn runs(example: &str, name: &str) -> bool {
    let mut words = example.trim_start_matches("sudo ").split(' ').skip(1);
    name.split_whitespace().all(|word| words.next() == Some(word))
}
