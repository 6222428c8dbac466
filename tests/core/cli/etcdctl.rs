//! Under the name `etcdctl`, Solder must behave exactly like etcdctl 3.5.30.
//!
//! The files `tests/data/cli/*.recorded` were recorded with the real etcd and etcdctl. For each
//! case, a mock server replays etcd's responses. The test then compares Solder's requests, output
//! and exit status with the recording. An empty line separates the cases, which look like this:
//!
//! ```text
//! $ put k1 v1                          the command line
//! < "text"                             standard input, as a JSON string
//! > /v3/kv/put {"key":"azE=", ...}     a request
//! 200 {"header": ...}                  the response to that request
//! = 0                                  the exit status
//! | OK                                 a line of standard output
//! ! Error: ...                         a line of standard error
//! ```

use std::fs;

use tempfile::TempDir;
use test_support::{Cli, repo_path};

use super::helpers::solder_as_etcdctl;
use super::mock_server::{MockServer, ReceivedRequest, Reply};

const RECORDINGS: [&str; 3] = [
    // A single member.
    "tests/data/cli/etcdctl.recorded",
    // Three members and a learner, with membership changes.
    "tests/data/cli/members.recorded",
    // Users and roles.
    "tests/data/cli/users.recorded",
];

#[derive(Default)]
struct Case {
    command_line: String,
    stdin: String,
    requests: Vec<ReceivedRequest>,
    responses: Vec<Reply>,
    exit_status: i32,
    stdout: String,
    stderr: String,
}

#[test]
#[ignore = "slow"]
fn every_command_matches_the_recording_of_etcdctl() {
    let mut cases = Vec::new();
    for path in RECORDINGS {
        let recording = fs::read_to_string(repo_path(path)).unwrap();
        cases.extend(recording.split("\n\n$ ").map(Case::parse));
    }
    assert!(cases.len() > 150, "only {} cases were found", cases.len());

    let dir = TempDir::new().unwrap();
    let etcdctl = solder_as_etcdctl(dir.path());
    for case in cases {
        case.replay(&etcdctl);
    }
}

impl Case {
    fn parse(text: &str) -> Case {
        let mut lines = text.strip_prefix("$ ").unwrap_or(text).lines();
        let mut case = Case { command_line: lines.next().unwrap().to_owned(), ..Case::default() };

        while let Some(line) = lines.next() {
            let content = line.get(2..).unwrap_or_default();
            match line.chars().next() {
                Some('<') => case.stdin = serde_json::from_str(content).unwrap(),
                Some('>') => case.add_exchange(content, lines.next().unwrap()),
                Some('=') => case.exit_status = content.parse().unwrap(),
                Some('|') => case.stdout += &format!("{content}\n"),
                Some('!') => case.stderr += &format!("{content}\n"),
                _ => panic!("invalid line in a recording: {line:?}"),
            }
        }
        case
    }

    fn add_exchange(&mut self, request: &str, response: &str) {
        let (path, body) = request.split_once(' ').unwrap();
        self.requests.push(ReceivedRequest { path: path.to_owned(), body: body.to_owned() });

        let (status, body) = response.split_once(' ').unwrap();
        let status = status.parse().unwrap();
        self.responses.push(Reply::Response { status, body: body.to_owned() });
    }

    fn replay(self, etcdctl: &Cli) {
        let server = MockServer::with_replies(self.responses);
        let address = server.address.to_string();
        let cli = etcdctl.clone().env("ETCDCTL_ENDPOINTS", &address).stdin(self.stdin);

        let output = cli.run(&self.command_line);

        // The recordings have a placeholder for the server's address.
        let stdout = output.stdout.replace(&address, "127.0.0.1:PORT");
        let stderr = output.stderr.replace(&address, "127.0.0.1:PORT");
        assert_eq!(server.requests(), self.requests, "{output:?}");
        assert_eq!(stdout, self.stdout, "{}", self.command_line);
        assert_eq!(stderr, self.stderr, "{}", self.command_line);
        assert_eq!(output.code, Some(self.exit_status), "{}", self.command_line);
    }
}
