//! Checks that the commands in the manual can be pasted. Nothing is executed.
//!
//! | Block | Check |
//! |---|---|
//! | `sh`, `bash`, `shell` | `bash -n` accepts the block, and Solder's parser accepts each `solder` command. A rule runs only if the limit before it has succeeded |
//! | `console` | The same, for the commands after `$ ` |
//! | `text`, or no language | No line starts with a command, which would escape these checks |

use test_support::{Cli, repo_path};

use super::shell_words::{self, ANY_VALUE};
use super::{Page, all_pages};

/// A line that starts with one of these words is a command, and not output.
const PROGRAMS: [&str; 16] = [
    "solder",
    "sudo",
    "curl",
    "etcdctl",
    "cargo",
    "systemctl",
    "journalctl",
    "apt",
    "ssh",
    "scp",
    "docker",
    "podman",
    "git",
    "dig",
    "ansible-playbook",
    "$",
];

/// A fenced block of code, without the indentation of its fence.
struct Block {
    line_number: usize,
    language: String,
    text: String,
}

#[test]
fn command_blocks_can_be_pasted() {
    let mut failures = Vec::new();
    for Page { path, text } in all_pages() {
        let page = path.strip_prefix(repo_path("")).unwrap().display();
        for block in blocks(&text) {
            let located = |problem| format!("{page}:{}: {problem}", block.line_number);
            failures.extend(problems(&block).into_iter().map(located));
        }
    }

    assert!(failures.is_empty(), "{} problems:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn finds_each_kind_of_problem() {
    for (page, count) in [
        ("```sh\nsolder lease revoke ID\nsolder help --all\n```", 0),
        ("```sh\nsolder get <key>\n```", 1),
        ("1. Run:\n\n   ```sh\n   a=$(sudo solder gte) | solder ls \\\n   --bogus\n   ```", 2),
        ("```console\n$ solder ls \\\n  --bogus\nsolder prints this, doesn't it\n```", 1),
        ("```sh\nsolder gpio limit a/b --while 'a/c on' &&\nsolder gpio rule a/b\n```", 0),
        ("```sh\nsolder gpio limit a/b --while 'a/c on'\nsolder gpio rule a/b\n```", 1),
        ("```text\nsudo solder reload\nsolder 0.5.0\n```", 1),
    ] {
        let found: Vec<String> = blocks(page).iter().flat_map(problems).collect();
        assert_eq!(found.len(), count, "{page}\n{found:#?}");
    }
}

fn blocks(page: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut lines = page.lines().zip(1..);

    while let Some((line, line_number)) = lines.next() {
        let Some(info) = line.trim_start().strip_prefix("```") else { continue };
        let indent = &line[..line.len() - line.trim_start().len()];
        let language = info.split([' ', ',']).next().unwrap().to_owned();

        let body = lines.by_ref().map(|(line, _)| line).take_while(|line| line.trim() != "```");
        let body: Vec<&str> = body.map(|line| line.strip_prefix(indent).unwrap_or(line)).collect();
        blocks.push(Block { line_number, language, text: body.join("\n") });
    }
    blocks
}

fn problems(block: &Block) -> Vec<String> {
    match block.language.as_str() {
        "sh" | "bash" | "shell" => script_problems(&block.text),
        "console" => script_problems(&typed_lines(&block.text)),
        "text" | "" => {
            let commands = block.text.lines().filter(|line| is_command(line));
            commands.map(|line| format!("fence this command as `sh`: {line}")).collect()
        }
        _ => Vec::new(),
    }
}

fn is_command(line: &str) -> bool {
    let (program, args) = line.split_once(' ').unwrap_or((line, ""));
    let is_version = args.starts_with(|c: char| c.is_ascii_digit());
    PROGRAMS.contains(&program) && !is_version
}

/// Removes the prompts and the output from a session.
fn typed_lines(session: &str) -> String {
    let mut typed = Vec::new();
    let mut lines = session.lines();

    while let Some(line) = lines.next() {
        let Some(mut command) = line.strip_prefix("$ ").map(str::to_owned) else { continue };
        while is_unfinished(&command)
            && let Some(next) = lines.next()
        {
            command = format!("{command}\n{next}");
        }
        typed.push(command);
    }
    typed.join("\n")
}

/// Whether a shell would prompt for another line.
fn is_unfinished(command: &str) -> bool {
    let first_line = command.lines().next().unwrap_or_default();
    let after_operator = first_line.split_once("<<").map(|(_, rest)| rest);

    match after_operator.filter(|rest| !rest.starts_with('<')) {
        Some(rest) => {
            let delimiter =
                rest.split(|c: char| !c.is_alphanumeric()).find(|word| !word.is_empty());
            command.lines().last() != delimiter
        }
        None => command.ends_with(['\\', '|']),
    }
}

fn script_problems(script: &str) -> Vec<String> {
    let syntax = Cli::new().program("/bin/bash").run(["-n", "-c", "--", script]);
    // An unfinished here-document is only a warning.
    if !syntax.is_success() || !syntax.stderr.is_empty() {
        return vec![syntax.stderr.trim().replace('\n', " ")];
    }

    let mut problems = Vec::from_iter(unguarded_rule(script));
    for words in shell_words::commands(script) {
        if words[0].rsplit('/').next() == Some("solder")
            && let Err(message) = check_arguments(&words[1..])
        {
            let summary = message.split("\n\n").next().unwrap().replace('\n', "");
            problems.push(format!("{}: {summary}", words.join(" ")));
        }
    }
    problems
}

/// If a pasted limit is rejected, the shell must not continue with a rule that runs the load.
fn unguarded_rule(script: &str) -> Option<String> {
    let (_, after_limit) = script.split_once("solder gpio limit ")?;
    let (before_rule, _) = after_limit.rsplit_once("solder gpio rule ")?;
    let line = before_rule.lines().find(|line| !line.ends_with("&&"))?;
    Some(format!("a rule follows a limit, so end this line with `&&`: {line}"))
}

/// A word in capitals may stand for a value that the reader fills in, such as an ID.
pub(super) fn check_arguments(args: &[String]) -> Result<(), String> {
    // The manual also describes the commands that this build omits.
    let needs_gpio = |arg: &String| ["gpio", "device", "run-device", "fail-safe"].contains(&&**arg);
    if !cfg!(feature = "gpio") && args.iter().any(needs_gpio) {
        return Ok(());
    }
    // The other arguments of `solder render @FILE` are in that file.
    if args.get(1).is_some_and(|arg| arg.starts_with('@')) {
        return solder_cli::checks::check_arguments(
            &crate::program::SOLDER,
            &[args[0].clone(), "--help".to_owned()],
        );
    }

    solder_cli::checks::check_arguments(&crate::program::SOLDER, args).or_else(|message| {
        let is_placeholder = |arg: &str| arg.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        let fill = |arg: &String| if is_placeholder(arg) { ANY_VALUE } else { arg }.to_owned();
        let filled: Vec<String> = args.iter().map(fill).collect();
        solder_cli::checks::check_arguments(&crate::program::SOLDER, &filled).map_err(|_| message)
    })
}
