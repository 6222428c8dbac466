//! What the page of the demo needs: a button that switches a lamp on another board, example keys, and a key by which it cuts a board off.
//!
//! ```text
//!   page --put demo/cut-off = n3--> members --range, now and then--> this process --SIGKILL--> n3
//! ```

use std::{
    process::{Command, Stdio},
    rc::Rc,
    time::Duration,
};

use async_io::Timer;

use crate::{
    cli::store,
    client::{Client, Endpoint, Options},
    rpc::{PutRequest, RangeRequest},
};

/// The name of the member to cut off. Empty: none.
const CUT_OFF: &str = "demo/cut-off";

/// Keys to look at, each with its values from the oldest to the newest: a number with a plot, a text, and JSON.
const EXAMPLES: [(&str, &[&str]); 3] = [
    ("thermostat/target", &["21", "19", "21", "22", "17.5", "21.5"]),
    ("thermostat/mode", &["away", "home"]),
    ("thermostat/plan", &[r#"{"weekdays":{"06:00":21,"22:30":17.5},"weekend":{"08:00":21,"23:00":17.5}}"#]),
];

const LOOK_EVERY: Duration = Duration::from_millis(300);

const ANSWER: Duration = Duration::from_secs(1);

/// Members that have just started still have to elect a leader.
const FIRST_ANSWER: Duration = Duration::from_secs(30);

/// The members that are not cut off.
pub(super) fn client(urls: impl Iterator<Item = String>) -> Rc<Client> {
    let endpoints: Vec<Endpoint> = urls.map(|url| url.parse().expect("a URL of this demo")).collect();
    Rc::new(Client::new(Options { command_timeout: ANSWER, ..Options::new(endpoints) }))
}

async fn put(client: &Client, key: String, value: &str) {
    let request =
        PutRequest { key: key.into_bytes().into(), value: value.as_bytes().into(), ..PutRequest::default() };
    if let Err(error) = client.put(&request).await {
        log::warn!("the page of the demo lacks something: {error}");
    }
}

/// With `--dir`, people may have changed the key the last time.
async fn put_unless_there(client: &Client, key: &str, values: &[&str]) {
    match store::get(client, &key.as_bytes().into(), 0).await {
        Ok(None) => {
            for value in values {
                put(client, key.to_owned(), value).await;
            }
        }
        Ok(_) => {}
        Err(error) => log::warn!("the page of the demo may lack {key}: {error}"),
    }
}

/// Lets the first board's button switch the lamp `lamp`, and the page show what it can cut off. It does not want anything yet.
#[cfg_attr(not(feature = "gpio"), expect(unused_variables))]
pub(super) async fn prepare(
    client: Rc<Client>,
    lamp: String,
    boards: usize,
    can_cut_off: bool,
) -> Option<String> {
    let client = Client::new(Options { command_timeout: FIRST_ANSWER, ..client.options().clone() });
    #[cfg(feature = "gpio")]
    {
        put(&client, format!("devices/{lamp}/wire/n1/button"), "toggle").await;
        for (key, value) in super::house::keys(boards) {
            put_unless_there(&client, &key, &[value]).await;
        }
    }
    for (key, values) in EXAMPLES {
        put_unless_there(&client, key, values).await;
    }
    if can_cut_off {
        put(&client, CUT_OFF.to_owned(), "").await;
    }
    None
}

/// Which member the page wants to be cut off, after a moment. `None`: no member can say.
pub(super) async fn wanted(client: Rc<Client>) -> Option<String> {
    Timer::after(LOOK_EVERY).await;
    let request =
        RangeRequest { key: CUT_OFF.as_bytes().into(), serializable: true, ..RangeRequest::default() };
    let answer = client.range(&request).await.ok()?;
    Some(answer.kvs.first().map_or(String::new(), |kv| String::from_utf8_lossy(&kv.value).into_owned()))
}

/// Opens the page, if there is a desktop.
pub(super) fn open(url: &str) {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    if has_desktop {
        // The shell ends at once, so that no process is left to be waited for. Without xdg-open, the user has the address.
        let mut shell = Command::new("sh");
        shell.args(["-c", "xdg-open \"$1\" >/dev/null 2>&1 &", "sh", url]).stdin(Stdio::null());
        let _ = shell.status();
    }
}
