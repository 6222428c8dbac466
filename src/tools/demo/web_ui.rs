//! Prepares the demo for the web UI: a button wired to a lamp on another board, example keys, and a
//! control key that the web UI writes to cut off a board.
//!
//! ```text
//!   web UI --put demo/cut-off = n3--> members --polled with range--> this process --SIGKILL--> n3
//! ```

use std::env;
use std::process::{Command, Stdio};
use std::time::Duration;

use async_io::Timer;
use solder_cli_base::store;
use solder_client::client::{Client, Endpoint, Options};
use solder_client::rpc::RangeRequest;

use super::house;

/// The key that holds the name of the member to cut off. An empty value means no member.
const CUT_OFF_KEY: &str = "demo/cut-off";

/// Example keys, each with its values from oldest to newest: a number to plot, a string, and JSON.
const EXAMPLES: [(&str, &[&str]); 3] = [
    ("thermostat/target", &["21", "19", "21", "22", "17.5", "21.5"]),
    ("thermostat/mode", &["away", "home"]),
    (
        "thermostat/plan",
        &[r#"{"weekdays":{"06:00":21,"22:30":17.5},"weekend":{"08:00":21,"23:00":17.5}}"#],
    ),
];

/// Short enough that a click in the web UI seems to take effect immediately.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Keeps a member that does not respond from delaying the next poll for long.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Members that have just started still have to elect a leader.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates a client for the members at `urls`.
pub(super) fn client(urls: impl Iterator<Item = String>) -> Client {
    let endpoints: Vec<Endpoint> =
        urls.map(|url| url.parse().expect("a URL of this demo")).collect();
    Client::new(Options { command_timeout: TIMEOUT, ..Options::new(endpoints) })
}

async fn put(client: &Client, key: &str, value: &str) {
    if let Err(error) = client.put(&store::put_request(key, value)).await {
        log::warn!("cannot write the example key {key}: {error}");
    }
}

/// Writes `values` in order, unless the key exists. With `--dir`, the user may have changed the key
/// in an earlier run.
async fn put_if_absent(client: &Client, key: &str, values: &[&str]) {
    match store::get(client, &key.as_bytes().into(), 0).await {
        Ok(None) => {
            for value in values {
                put(client, key, value).await;
            }
        }
        Ok(Some(_)) => {}
        Err(error) => log::warn!("the example key {key} may be missing: {error}"),
    }
}

/// Wires the first board's button to `lamp` and writes the example keys. If `can_cut_off`, also
/// creates the control key, which makes the web UI offer to cut off a board.
pub(super) async fn prepare(client: Client, lamp: String, boards: usize, can_cut_off: bool) {
    let options = Options { command_timeout: STARTUP_TIMEOUT, ..client.options().clone() };
    let client = Client::new(options);

    if cfg!(feature = "gpio") {
        put(&client, &format!("devices/{lamp}/wire/n1/button"), "toggle").await;
        for (key, value) in house::keys(boards) {
            put_if_absent(&client, &key, &[value]).await;
        }
    }

    for (key, values) in EXAMPLES {
        put_if_absent(&client, key, values).await;
    }

    if can_cut_off {
        put(&client, CUT_OFF_KEY, "").await;
    }
}

/// Waits briefly, then reads the name of the member that the web UI wants to cut off. Returns
/// `None` if the read fails.
pub(super) async fn poll_cut_off(client: Client) -> Option<String> {
    Timer::after(POLL_INTERVAL).await;

    let request = RangeRequest {
        key: CUT_OFF_KEY.as_bytes().into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let response = client.range(&request).await.ok()?;

    let name = match response.kvs.first() {
        Some(kv) => String::from_utf8_lossy(&kv.value).into_owned(),
        None => String::new(),
    };
    Some(name)
}

/// Opens the web UI in a browser if there is a graphical desktop.
pub(super) fn open(url: &str) {
    let has_desktop = env::var_os("DISPLAY").is_some() || env::var_os("WAYLAND_DISPLAY").is_some();
    if has_desktop {
        // The shell exits immediately, so there is no child left to reap. Without xdg-open, the
        // user can still open the printed URL.
        let mut shell = Command::new("sh");
        shell.args(["-c", "xdg-open \"$1\" >/dev/null 2>&1 &", "sh", url]).stdin(Stdio::null());
        let _ = shell.status();
    }
}
