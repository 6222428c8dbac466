//! A headless Chromium, driven by the DevTools protocol over two pipes: one JSON message, then a
//! zero byte.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::Duration;

use serde_json::{Value, json};
use test_support::skip;
use test_support::wait::until_ok;

/// Much longer than any step takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

const NAMES: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// Starting Chromium costs more than most tests, so they take turns with a few processes.
static POOL: [Mutex<Option<Chromium>>; 4] = [const { Mutex::new(None) }; 4];

/// It exits when its input is closed, at the latest when the tests end.
struct Chromium {
    _child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    last: u64,
}

/// A page in a private window, which shares no cookies, storage or cache with other tests.
pub(crate) struct Browser {
    chromium: MutexGuard<'static, Option<Chromium>>,
    context: Value,
    session: Option<String>,
    /// Errors that the page itself has caused.
    pub(crate) errors: Vec<String>,
}

fn find() -> Option<PathBuf> {
    let folders = std::env::var_os("PATH")?;
    let mut places =
        std::env::split_paths(&folders).flat_map(|folder| NAMES.map(|name| folder.join(name)));
    places.find(|place| place.is_file())
}

impl Chromium {
    fn start(program: &Path) -> Chromium {
        let profile = tempfile::tempdir().expect("a directory").keep();
        let mut command = Command::new("sh");
        // Chromium reads from descriptor 3 and writes to 4. The shell removes the profile
        // afterwards.
        command.args(["-c", "\"$@\" 3<&0 4>&1; rm -rf \"$0\""]).arg(&profile).arg(program).args([
            "--headless=new",
            "--remote-debugging-pipe",
            // Its sandbox does not start as root, and the only pages are those of the test.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--no-proxy-server",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-extensions",
            "--disable-sync",
            // A cluster's CA is unknown to every new browser.
            "--ignore-certificate-errors",
        ]);
        command.arg(format!("--user-data-dir={}", profile.display())).arg("about:blank");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell");
        let input = child.stdin.take().expect("an input");
        let output = BufReader::new(child.stdout.take().expect("an output"));
        Chromium { _child: child, input, output, last: 0 }
    }
}

fn lock_unused_browser() -> MutexGuard<'static, Option<Chromium>> {
    let lock = |entry: &'static Mutex<_>| match entry.try_lock() {
        Err(TryLockError::WouldBlock) => None,
        Err(TryLockError::Poisoned(error)) => Some(PoisonError::into_inner(error)),
        Ok(guard) => Some(guard),
    };
    until_ok(10 * TIMEOUT, || POOL.iter().find_map(lock).ok_or("all browsers are in use"))
}

impl Browser {
    /// `None`: there is no Chromium here, and the test says that it is skipped.
    pub(crate) fn start() -> Option<Browser> {
        let Some(program) = find() else {
            skip::missing("the program chromium");
            return None;
        };
        let mut chromium = lock_unused_browser();
        chromium.get_or_insert_with(|| Chromium::start(&program));
        let mut browser =
            Browser { chromium, context: Value::Null, session: None, errors: Vec::new() };
        browser.context =
            browser.call("Target.createBrowserContext", json!({}))["browserContextId"].take();
        let page = json!({"url": "about:blank", "browserContextId": browser.context});
        let target = browser.call("Target.createTarget", page);
        let attached = browser.call(
            "Target.attachToTarget",
            json!({"targetId": target["targetId"], "flatten": true}),
        );
        browser.session = attached["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page.enable", "Runtime.enable", "Log.enable", "Accessibility.enable"] {
            browser.call(domain, json!({}));
        }
        Some(browser)
    }

    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        let chromium = self.chromium.as_mut().expect("it was started");
        chromium.last += 1;
        let mut message = json!({"id": chromium.last, "method": method, "params": params});
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }
        chromium.input.write_all(format!("{message}\0").as_bytes()).expect("the browser reads");
        loop {
            let mut answer = Vec::new();
            chromium.output.read_until(0, &mut answer).expect("the browser answers");
            assert_eq!(answer.pop(), Some(0), "the browser has ended");
            let answer: Value = serde_json::from_slice(&answer).expect("JSON");
            match answer["method"].as_str() {
                // A late event from the page of an earlier test.
                Some(_) if answer["sessionId"].as_str() != self.session.as_deref() => {}
                Some("Runtime.exceptionThrown") => self.errors.push(answer["params"].to_string()),
                // Refusals by the content policy, too.
                Some("Log.entryAdded") if answer["params"]["entry"]["source"] != "network" => {
                    self.errors.push(answer["params"].to_string());
                }
                _ if answer["id"] == chromium.last => {
                    assert_eq!(answer["error"], Value::Null, "{method}");
                    return answer["result"].clone();
                }
                _ => {}
            }
        }
    }

    /// The value of an expression in the page.
    pub(crate) fn value(&mut self, expression: &str) -> Value {
        let asked = json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let answer = self.call("Runtime.evaluate", asked);
        assert_eq!(answer["exceptionDetails"], Value::Null, "{expression}");
        answer["result"]["value"].clone()
    }

    /// Waits until an expression is true. Until then it may throw, because an element is missing.
    pub(crate) fn until(&mut self, expression: &str) {
        let guarded = format!("try {{ Boolean({expression}) }} catch (error) {{ String(error) }}");
        until_ok(TIMEOUT, || match self.value(&guarded) {
            Value::Bool(true) => Ok(()),
            // A page that is still loading has no body.
            result => Err((expression, result, self.value("document.body?.innerText"))),
        });
    }

    pub(crate) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({"url": url}));
        self.until("document.readyState === 'complete' && location.protocol.startsWith('http')");
    }

    /// Sets the window's width and the system's colour scheme.
    pub(crate) fn set_screen(&mut self, width: u32, is_dark: bool) {
        let size =
            json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", size);
        let colours = json!({"name": "prefers-color-scheme", "value": if is_dark { "dark" } else { "light" }});
        self.call("Emulation.setEmulatedMedia", json!({"features": [colours]}));
    }

    /// Presses a key as a keyboard does it.
    pub(crate) fn press(&mut self, key: &str, code: u32, text: &str) {
        for kind in ["keyDown", "keyUp"] {
            let mut event =
                json!({"type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code});
            if kind == "keyDown" && !text.is_empty() {
                event["text"] = json!(text);
            }
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// What a screen reader can use, as role and name.
    pub(crate) fn controls(&mut self) -> Vec<(String, String)> {
        const ROLES: [&str; 8] = [
            "button",
            "switch",
            "link",
            "textbox",
            "searchbox",
            "slider",
            "dialog",
            "DisclosureTriangle",
        ];
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let nodes =
            tree["nodes"].as_array().expect("nodes").iter().filter(|node| node["ignored"] != true);
        let text = |value: &Value| value["value"].as_str().unwrap_or_default().trim().to_owned();
        let controls = nodes.map(|node| (text(&node["role"]), text(&node["name"])));
        controls.filter(|(role, _)| ROLES.contains(&&**role)).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The browser may be the cause of the failure, so the next test starts another one.
            *self.chromium = None;
        } else {
            self.session = None;
            self.call("Target.disposeBrowserContext", json!({"browserContextId": self.context}));
        }
    }
}
