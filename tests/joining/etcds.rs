//! Real etcd members form a cluster with one token of the discovery service, while Solder's boards
//! form theirs with another.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use serde_json::json;
use tempfile::TempDir;
use test_support::skip;
use test_support::wait::{TIMEOUT, until_ok};

use super::judge::{Book, is_one_cluster};
use super::site::Site;

struct Etcds(Vec<Child>);

impl Drop for Etcds {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Starts an etcd with the flags that a member of a cluster of several needs.
fn etcd(site: &Site, place: usize, binary: &PathBuf, url: &str, home: &TempDir) -> Child {
    let (words, host) =
        (site.net().board_wrapper(place, "etcd"), site.net().address(place, 0).ip());
    let log = File::create(home.path().join(format!("log{place}"))).expect("a file");
    let flags = [
        format!("--name=e{place}"),
        format!("--data-dir={}", home.path().join(place.to_string()).display()),
        "--listen-client-urls=http://127.0.0.1:2379".to_owned(),
        format!("--advertise-client-urls=http://{host}:2379"),
        format!("--listen-peer-urls=http://{host}:2380"),
        format!("--initial-advertise-peer-urls=http://{host}:2380"),
        format!("--discovery={url}"),
        "--discovery-fallback=exit".to_owned(),
    ];
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).arg(binary).args(flags);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().expect("etcd starts")
}

#[test]
fn etcd_members_and_solder_boards_use_one_discovery_service() {
    let Some(binary) = env::var_os("ETCD").map(PathBuf::from) else {
        skip::missing("ETCD=/path/to/etcd, version 3.5 or 3.6");
        return;
    };
    let Some(mut site) = Site::build(6) else { return };
    site.start_service();
    let (ours, theirs) = (site.new_token(3), site.new_token(3));
    let home = TempDir::new().expect("a temporary directory");
    let mut etcds = Etcds(Vec::new());
    let (without_secret, _) = theirs.split_once('#').expect("a secret");
    for place in 0..3 {
        site.serve(place, &["--discovery", &ours]);
        etcds.0.push(etcd(&site, 3 + place, &binary, without_secret, &home));
        thread::sleep(Duration::from_millis(200));
    }
    is_one_cluster(&site, &[0, 1, 2], 3, &Book::new());
    for place in 3..6 {
        let put =
            |site: &Site| site.ask(place, "/v3/kv/put", &json!({"key": "YQ==", "value": "YQ=="}));
        until_ok(TIMEOUT, || put(&site));
        assert_eq!(site.members_in_time(place).len(), 3);
    }
}
