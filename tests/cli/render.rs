//! `solder render`, and `watch --retry`: a change reaches its program, also after failures.
//! `tests/system/render.sh` has real programs and power cuts.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use test_support::client::b64;
use test_support::server::Server;
use test_support::skip;

use super::board::Board;
use super::running::{Running, assert_has};

mod untrusted;

/// The program has read what is in `loaded`. Its reload fails while there is a file `broken`.
const RENDER: [&str; 6] = [
    "render",
    "in.j2",
    "out",
    "--min-interval=0",
    "--reload",
    "[ ! -e broken ] || { echo no socket; exit 3; }; cp out loaded",
];

struct Site {
    board: Board,
    folder: TempDir,
}

impl Site {
    fn new(template: &str) -> Site {
        let site = Site {
            board: Board(Server::new().args(["--name=kitchen"]).started()),
            folder: TempDir::new().expect("a directory"),
        };
        site.write("in.j2", template);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("room");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn put(&self, key: &str, value: &str) {
        self.board.0.client().put(key.as_bytes(), value.as_bytes()).expect("it serves");
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.board.command(arguments);
        command.current_dir(self.folder.path());
        command
    }

    /// Its output, or its errors.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let ended = self.command(arguments).output().expect("the command starts");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        if ended.status.success() { Ok(text(ended.stdout)) } else { Err(text(ended.stderr)) }
    }

    fn text(&self, template: &str) -> Result<String, String> {
        self.write("in.j2", template);
        self.run(&["render", "in.j2", "-"])
    }
}

#[test]
fn templates_list_all_services_with_ids_and_free_form_tags() {
    let site = Site::new(
        "{% for name, all in services().items() %}{{ name }}:\
         {% for one in all %} {{ one.id }}{{ one.tags | json }}{% endfor %};{% endfor %}\
         {{ self.services['web-2'].port }}",
    );
    site.put("services/db/shed", r#"{"addresses":["10.0.0.3"],"healthy":false}"#);
    site.put("services/web/hall", r#"{"addresses":["10.0.0.2"],"tags":["traefik.enable=true"]}"#);
    site.put("services/web/kitchen/web-2", "10.0.0.1:82");
    site.put("services/not a word/hall", "10.0.0.2:80");

    let text = site.board.ok(&["render", &site.path("in.j2").to_string_lossy(), "-"]);
    assert_eq!(text, r#"db:;web: web["traefik.enable=true"] web-2[];82"#);
}

#[test]
fn templates_read_keys_and_services_and_quote_them() {
    let site = Site::new("");
    for (key, value) in [
        ("a/x", "1"),
        ("a/y", r#"{"port":80}"#),
        ("piped", "\u{feff} 8080\r\n"),
        ("odd", "it's \"so\"\n#2"),
        ("services/web/hall", r#"{"addresses":["fd00::2"],"port":81,"tags":["v2"]}"#),
        ("services/web/kitchen", "10.0.0.1:80"),
        ("services/web/shed", r#"{"addresses":["10.0.0.3"],"healthy":false}"#),
        ("settings/all/interval", "30"),
        ("settings/kitchen/interval", "5"),
    ] {
        site.put(key, value);
    }
    for (template, text) in [
        ("\u{feff}{{ get('a/x') | int + 1 }}\r\n", "2\n"),
        (
            "{{ get('no', 1) }}{{ get('no', default=2) }}{{ get('no') | default(3) }}{{ 4 if get('no') is not defined }}",
            "1234",
        ),
        (
            "{{ get('piped') | int }} {{ get('piped') | int(80) }} {{ get('piped') | float }}",
            "8080 8080 8080.0",
        ),
        ("{{ 'nan' | int(7) }} {{ 'ff' | int(base=16) }} {{ 2.5 | int }}", "7 255 2"),
        ("{{ 'never' if 'False' | bool }}", ""),
        ("{{ [1] | tojson(indent=2) }}", "[\n  1\n]"),
        (
            "{% for name, value in keys('a/').items() %}\n{{ name }}={{ value[0] }}\n{% endfor %}\n",
            "x=1\ny={\n",
        ),
        ("{{ json(get('a/y')).port }} {{ (get('a/y') | from_json).port }}", "80 80"),
        (
            "{% for one in services('web') %}{{ one.board }} {{ one.endpoint }};{% endfor %}",
            "hall [fd00::2]:81;kitchen 10.0.0.1:80;",
        ),
        (
            "{{ services('web', 'v2') | map(attribute='address') | join }}{{ services('no') | length }}",
            "fd00::20",
        ),
        (
            "{{ self.board }} {{ self.settings.interval }} {{ self.services.web.port }}",
            "kitchen 5 80",
        ),
        ("{{ get('odd') | json }}", r#""it's \"so\"\n#2""#),
        ("{{ get('odd') | shell }}", "'it'\\''s \"so\"\n#2'"),
        ("{{ get('a/x') | ini }} {{ get('odd') | ini }}", r#"1 "it's \"so\"\n#2""#),
        ("{{ ['no', '\u{85}'] | yaml }}", r#"["no","\u0085"]"#),
        (
            "{{ [1e-7, 1.5e-7, 1e30, '1e-7', true] | yaml }}",
            r#"[1.0e-7,1.5e-7,1.0e+30,"1e-7",true]"#,
        ),
        ("{{ 'A=5%\\r' | systemd }}", r#""A=5%%\r""#),
        (
            "{% set no = get('no') %}{{ no | default(1) }}{{ no | default(2) }}{{ no if no is defined }}",
            "12",
        ),
    ] {
        assert_eq!(site.text(template).as_deref(), Ok(text), "{template}");
    }
    for usage in [
        "get('no')",
        "get('no') | int",
        "get('no') | upper",
        "get('no') | indent",
        "'{}'.format(get('no'))",
        "get('no') ~ 'x'",
        "get('no') == 'x'",
        "[get('no')]",
        "[get('no')] | join",
        "{'a': get('no')} | json",
        "get('no') | shell",
        "json(get('no'))",
        "get('no').split(',')",
        "[get('no')] | join ~ self.settings.port | default(80)",
        "[get('no')] | join ~ get('no') | default(80)",
        "[get('no')] | length ~ (other is defined)",
    ] {
        assert_has(
            &site.text(&format!("{{{{ {usage} }}}}")).expect_err(usage),
            "there is no key \"no\"",
        );
    }
    for (template, why) in [
        ("\n{% if %}", "in.j2: line 2 (`{% if %}`): syntax error"),
        ("{{ '21,5' | float }}", "\"21,5\" is not a number"),
        ("{{ 'inf' | int }}", "\"inf\" is not a number"),
        ("{{ (get('a/y') | json).port }}", "use `from_json`"),
        ("{{ json(get('odd')) }}", "the value is not valid JSON"),
        (
            "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}",
            "too many steps",
        ),
    ] {
        assert_has(&site.text(template).expect_err(template), why);
    }
}

#[test]
fn all_keys_are_of_one_revision() {
    let site = Site::new(
        "{{ get('a', 0) }}{% for n in range(30) %}{{ get('no' ~ n, '') }}{% endfor %} {{ get('b', 0) }}",
    );
    let mut client = site.board.0.client();
    std::thread::scope(|scope| {
        let reader =
            scope.spawn(|| [(); 5].map(|()| site.run(&["render", "in.j2", "-"]).expect("a text")));
        for number in (0..).take_while(|_| !reader.is_finished()) {
            let put = |key| json!({"request_put": {"key": b64(key), "value": b64(format!("{number}").as_bytes())}});
            client
                .call("/v3/kv/txn", &json!({"success": [put(b"a"), put(b"b")]}))
                .expect("it serves");
        }
        for text in reader.join().expect("no panic") {
            assert!(text.split_once(' ').is_some_and(|(a, b)| a == b), "{text}");
        }
    });
}

#[test]
fn a_failed_reload_is_undone_shown_and_tried_again() {
    let mut site = Site::new("{{ get('port') }}");
    let render = Running::start(&mut site.command(&RENDER));
    render.says("there is no key \"port\"");
    site.put("port", "80");
    render.says("was written and reloaded");
    site.write("broken", "");
    site.put("port", "81");
    let failure = || site.board.condition("task-failed");
    render.until(|| {
        failure().is_some_and(|details| details.contains("(exit status 3): no socket"))
            && site.board.run(&["status"]).0 == 1
    });
    render.until(|| site.read("out") == "80");
    fs::remove_file(site.path("broken")).expect("it is there");
    render.until(|| site.read("loaded") == "81" && failure().is_none());
    site.board.0.kill();
    site.board.0.start();
    (82..100).for_each(|port| site.put("port", &port.to_string()));
    render.until(|| site.read("loaded") == "99");
    site.write("in.j2", "port {{ get('port') }}");
    render.until(|| site.read("loaded") == "port 99");
    assert_eq!(render.stop(), Some(0));
    assert_eq!(
        fs::read_dir(site.folder.path()).expect("a folder").count(),
        3,
        "nothing is left beside the file"
    );
}

#[test]
fn a_check_guards_the_file_and_its_mode_owner_and_link_stay() {
    let site = Site::new("new");
    site.write("real", "old");
    symlink("real", site.path("out")).expect("a link");
    fs::set_permissions(site.path("real"), fs::Permissions::from_mode(0o640)).expect("it is ours");
    if rustix::process::geteuid().is_root() {
        chown(site.path("real"), Some(33), Some(34)).expect("root may");
    }
    let rights = || {
        fs::metadata(site.path("real")).map(|found| (found.mode(), found.uid(), found.gid())).ok()
    };
    let before = rights();
    let once = |flags: &[&str]| site.run(&[&RENDER[..], &["--once", "--check"], flags].concat());
    assert_has(&once(&["cat out; false"]).expect_err("refused"), "(exit status 1): new");
    assert_has(&once(&["cat out {}; false"]).expect_err("refused"), "(exit status 1): oldnew");
    assert_has(
        &once(&["sleep 600", "--time-limit=100ms"]).expect_err("refused"),
        "was killed after 100ms",
    );
    assert_eq!([site.read("real"), site.read("loaded")], ["old", ""]);
    let lock = fs::File::open(site.folder.path()).expect("a folder");
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockShared).expect("it is free");
    assert_has(
        &once(&["true", "--time-limit=100ms"]).expect_err("refused"),
        "has locked the directory",
    );
    drop(lock);
    site.write("arguments", "solder render in.j2 out\n--once --check 'true'\n");
    site.run(&["render", "@arguments"]).expect("accepted");
    assert_eq!((site.read("real"), rights()), ("new".to_owned(), before));
    once(&["false"]).expect("an equal file is neither checked nor reloaded");
    assert_eq!(site.read("loaded"), "");
}

#[test]
fn a_reload_that_was_interrupted_is_made_up_for() {
    let site = Site::new("new");
    site.write("out", "old");
    site.run(&["render", "in.j2", "out", "--once", "--reload", "cp out loaded; kill -9 $PPID"])
        .expect_err("killed");
    site.write("in.j2", "old");
    site.run(&[&RENDER[..], &["--once"]].concat()).expect("it works");
    assert_eq!([site.read("out"), site.read("loaded")], ["old", "old"]);
}

#[test]
fn a_file_can_be_overwritten_in_place() {
    let site = Site::new("new");
    site.write("out", "old and longer");
    fs::hard_link(site.path("out"), site.path("in-container")).expect("a link");
    let once =
        |check| site.run(&["render", "in.j2", "out", "--once", "--in-place", "--check", check]);
    assert_has(&once("cat in-container; false").expect_err("rejected"), "(exit status 1): new");
    assert_eq!(site.read("in-container"), "old and longer");
    once("kill -9 $PPID").expect_err("killed");
    once("false").expect_err("the interrupted change is checked again");
    assert_eq!(site.read("in-container"), "old and longer");
    once("true").expect("accepted");
    assert_eq!(site.read("in-container"), "new");
    assert_eq!(fs::read_dir(site.folder.path()).expect("a directory").count(), 3);
}

#[test]
fn a_mount_point_is_overwritten() {
    if !skip::require_root("bind mounts") || !skip::require_programs(&["unshare", "mount"]) {
        return;
    }
    let site = Site::new("new");
    site.write("real", "old");
    site.write("out", "");
    for (options, check, text) in
        [("rw", "false", "old"), ("ro", "true", "old"), ("rw", "true", "new")]
    {
        let script = format!("mount --bind -o {options} real out && exec \"$@\"");
        let render = site.command(&["render", "in.j2", "out", "--once", "--check", check]);
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", &script, "-"])
            .arg(render.get_program())
            .args(render.get_args());
        command.env("SOLDER_ENDPOINTS", site.board.0.address().to_string());
        let output = command.current_dir(site.folder.path()).output().expect("it starts");
        assert_eq!(
            (site.read("real").as_str(), output.status.success()),
            (text, text == "new"),
            "{output:?}"
        );
        assert_eq!(fs::read_dir(site.folder.path()).expect("a directory").count(), 3, "{output:?}");
    }
}

#[test]
fn reloads_keep_a_minimum_interval() {
    let site = Site::new("{{ get('n', 0) }}");
    let reload = "echo $(cat out) $(date +%s.%N) >>reloads";
    let render = Running::start(&mut site.command(&["render", "in.j2", "out", "--reload", reload]));
    for number in 0..2 {
        site.put("n", &number.to_string());
        render.until(|| {
            site.read("reloads").lines().any(|line| line.starts_with(&format!("{number} ")))
        });
    }
    let times = Vec::from_iter(
        site.read("reloads").lines().map(|line| line[2..].parse::<f64>().expect("a time")),
    );
    assert!(times[1] - times[0] > 2.0, "systemd allows five starts in ten seconds: {times:?}");
}

#[test]
fn a_watch_retries_each_key_with_its_newest_value() {
    for flags in [&["--now"][..], &["--retry", "--rev=1"]] {
        let site = Site::new("");
        site.write("broken", "");
        let script = "[ ! -e broken ] || exit $SOLDER_WATCH_VALUE; echo $SOLDER_WATCH_VALUE >>$SOLDER_WATCH_KEY";
        let watch =
            Running::start(&mut site.command(
                &[&["watch", "--prefix", "k"], flags, &["--", "sh", "-c", script]].concat(),
            ));
        for (key, value) in [("k1", "1"), ("k2", "2"), ("k1", "3")] {
            site.put(key, value);
            watch.says(&format!("(exit status {value}). Retrying \"{key}\""));
        }
        fs::remove_file(site.path("broken")).expect("it is there");
        watch.until(|| [site.read("k1"), site.read("k2")] == ["3\n", "2\n"]);
    }
}
