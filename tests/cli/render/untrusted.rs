//! Stored data never changes the structure of a rendered file or of a command's output.

use std::fs;
use std::process::Command;

use serde_json::json;
use test_support::random::env_number;
use test_support::skip;

use super::{Site, assert_has};

#[test]
fn stored_line_breaks_within_a_line_are_rejected() {
    let site = Site::new("");
    site.put("piped", "80\n");
    for (value, shown) in [("a\nb", "LF"), ("a\rb", "CR"), ("a\0b", "NUL"), ("a\r\nb\n", "CRLF")] {
        site.put("v", value);
        site.put("json", &json!({"list": [value.to_uppercase()]}).to_string());
        for (template, key) in [
            ("x={{ get('v') }}", "v"),
            ("{{ get('v') }};", "v"),
            ("{{ 'x=' ~ get('v') }}", "v"),
            ("{{ ('x=' ~ get('v')) | trim }}", "v"),
            ("{{ get('piped') }}\nx={{ get('v') | trim | upper }}", "v"),
            ("x={{ get('v').rstrip('\\n') }}", "v"),
            ("x={{ get('v') | replace('a', 'c') | escape | safe }}", "v"),
            ("{{ 'x=%s' | format(get('v')) }}", "v"),
            ("{{ 'x={}'.format(get('v')) }}", "v"),
            ("{{ ['x', get('v')] | join('=') }}", "v"),
            ("{{ get('v') | raw }}\nx={{ get('v') }}", "v"),
            ("{% macro m(v) %}\nx={{ v }}\n{% endmacro %}\n{{ m(get('v')) | trim }}", "v"),
            ("{% macro m(v) %}\nx={{ v }}\n{% endmacro %}\n{{ m(get('v')) | indent }}", "v"),
            ("{% set block %}x={{ get('v') }}{% endset %}{{ block }}", "v"),
            ("x={{ json(get('json')).list[0] }}", "json"),
        ] {
            let error = site.text(template).expect_err(&format!("{shown}: {template}"));
            assert_has(
                &error,
                &format!(
                    "the key \"{key}\" contains a line break or NUL that would land in the middle"
                ),
            );
        }
    }
    assert_has(&site.text("{{ get('piped') }};").expect_err("rejected"), "the key \"piped\"");
    site.put("names/a\nb=", "1");
    let error = site
        .text("{% for name in keys('names/') %}{{ name }}=1{% endfor %}")
        .expect_err("rejected");
    assert_has(&error, r#"the key "names/a\nb=""#);
    site.put("services/web/hall", r#"{"addresses":["10.0.0.1"],"meta":{"path":"/\nc"}}"#);
    assert_has(
        &site.text("x={{ services('web')[0].meta.path }}").expect_err("rejected"),
        "services/web/hall",
    );
    // Only the first pass prints the value, so the second one must not vouch for it.
    assert_has(
        &site.text("{% if '\\n' in get('v') %}x={{ get('v') }}{% endif %}").expect_err("rejected"),
        "cannot be checked",
    );
}

#[test]
fn intended_line_breaks_are_kept() {
    let site = Site::new("");
    for (key, value) in
        [("piped", "80\n"), ("windows", "81\r\n"), ("cert", "A\nB\n"), ("list", "a,b\n")]
    {
        site.put(key, value);
    }
    site.put("rare", "a\rb\u{2028}c");
    let strict = || site.run(&["render", "in.j2", "-", "--strict"]);
    for (template, text) in [
        ("a={{ get('piped') }}\nb={{ get('windows') }}", "a=80\n\nb=81\r\n"),
        ("x={{ get('cert') | raw }};", "x=A\nB\n;"),
        (
            "x={{ get('cert') | shell }} {{ get('cert') | ini }} {{ [get('cert')] }}",
            "x='A\nB\n' \"A\\nB\\n\" ['A\\nB\\n']",
        ),
        ("x: |\n  {{ get('cert') | indent(2) }}", "x: |\n  A\n  B"),
        ("x: |\n  {{ get('rare') | indent(width=2) }}", "x: |\n  a\r  b\u{2028}  c"),
        ("x={{ {'a': get('cert')} | json(indent=2) }}", "x={\n  \"a\": \"A\\nB\\n\"\n}"),
        ("x={{ [get('piped') | int, get('windows') | word] | join('\\n') }};", "x=80\n81;"),
        (
            "{% for line in get('cert').split('\\n') if line %}\nx={{ line }};\n{% endfor %}",
            "x=A;\nx=B;\n",
        ),
        ("x={{ get('cert').splitlines() | join('\\n') }};", "x=A\nB;"),
        ("# {{ get('cert') | replace('\\n', '\\n# ') }}", "# A\n# B\n# "),
        ("x={{ get('list') | replace(',', '\\n') }}", "x=a\nb\n"),
        (
            "{% macro m(v) %}\na={{ v }}\nb\n{% endmacro %}\n({{ m(get('piped')) | trim }})",
            "(a=80\n\nb)",
        ),
        ("{% if '\\n' in get('cert') %}x={{ get('cert') | indent(1) }}{% endif %}", "x=A\n B"),
    ] {
        assert_eq!(site.text(template).as_deref(), Ok(text), "{template}");
        assert_eq!(strict().as_deref(), Ok(text), "{template}");
    }
    for (template, text) in [
        ("<ca>\n{{ get('cert') }}\n</ca>", "<ca>\nA\nB\n\n</ca>"),
        ("  {{ get('cert') | trim | replace('A', 'C') | lower }}\n", "  c\nb\n"),
        ("{{ [get('cert'), get('cert')] | join('\\n') }}", "A\nB\n\nA\nB\n"),
    ] {
        assert_eq!(site.text(template).as_deref(), Ok(text), "{template}");
        assert_has(
            &strict().expect_err(template),
            "the key \"cert\" contains a line break or NUL that --strict does not allow",
        );
    }
}

#[test]
fn validating_filters_name_the_key() {
    let site = Site::new("");
    for (filter, good, bad) in [
        ("word", "Küche-2.a", &["a b", "", "a;", "#a", "a\\"][..]),
        ("address", "fd00::A", &["10.0.0.999", "10.0.0.1/8", "host"]),
        ("hostname", "nas-1.lan", &["a/b", "-a", "a..b", "ü"]),
    ] {
        site.put("v", &format!("{good}\r\n"));
        assert_eq!(site.text(&format!("{{{{ get('v') | {filter} }}}};")), Ok(format!("{good};")));
        for value in bad {
            site.put("v", value);
            assert_has(
                &site.text(&format!("{{{{ get('v') | {filter} }}}}")).expect_err(value),
                "in the key \"v\" is not a",
            );
            assert_eq!(
                site.text(&format!("{{{{ 1 if get('v') is not {filter} }}}}")).as_deref(),
                Ok("1")
            );
        }
    }
}

#[test]
fn invalid_instances_are_skipped_and_add_no_lines() {
    let site = Site::new(
        "{% for one in services('web') %}{{ one.board }};{% endfor %}{{ self.services | length }}",
    );
    site.put("services/web/good", "10.0.0.1:80");
    site.put("services/web/a\nadded", "10.0.0.2:80");
    site.put("services/web/a 10.0.0.9:22 #", "10.0.0.2:80");
    site.put("services/web/tagged", r#"{"addresses":["10.0.0.3"],"tags":["a\nadded"]}"#);
    site.put("services/web/named", "example:80");
    site.put(
        "services/db/hall",
        r#"{"addresses":["10.0.0.3"],"healthy":false,"error":"a\nadded"}"#,
    );
    site.board
        .0
        .client()
        .put(b"services/web/latin1", b"{\"meta\":{\"room\":\"K\xfcche\"}}")
        .expect("it serves");
    let (status, text, warnings) =
        site.board.run(&["render", &site.path("in.j2").to_string_lossy(), "-"]);
    assert_eq!((status, text.as_str(), warnings.lines().count()), (0, "good;0", 5), "{warnings}");
    site.put("solder/trouble/hall/render", "a\nadded");
    for command in [&["status"][..], &["service", "list"]] {
        let text = site.board.run(command).1;
        assert!(text.contains(r"a\nadded") && !text.contains("\nadded"), "{text}");
    }
}

#[test]
fn git_reads_what_ini_writes() {
    if !skip::require_programs(&["git"]) {
        return;
    }
    let site = Site::new("[a]\nb = {{ get('v') | ini }}\n");
    for value in ["plain", " a\t\"b\" \\ ;#\n", "\x01\x08\x0c\x1b\x7f\u{85}", "5%", ""] {
        site.put("v", value);
        site.run(&["render", "in.j2", "out", "--once"]).expect(value);
        let read = Command::new("git")
            .args(["config", "--null", "--file"])
            .arg(site.path("out"))
            .arg("a.b")
            .output();
        assert_eq!(String::from_utf8_lossy(&read.expect("git runs").stdout), format!("{value}\0"));
    }
    site.put("v", "a\rb");
    assert_has(
        &site.run(&["render", "in.j2", "-"]).expect_err("rejected"),
        r#"the key "v" contains '\r'"#,
    );
}

/// One key of a random store. `valid` holds its name and value without surrounding whitespace, if
/// both are valid.
struct Item {
    name: String,
    value: String,
    valid: Option<(String, String)>,
}

fn random_item(rng: &mut fastrand::Rng, name: &str, value: &str, is_name_fixed: bool) -> Item {
    const SYNTAX: [&str; 14] = [
        "\n", "\r", "\0", "\r\n", " ", "\t", ";", "#", "}", "\"", "\\", "/", "\u{2028}", "{{ 1 }}",
    ];
    let mut inject = |text: &str| {
        let payload: String =
            (0..rng.usize(1..4)).map(|_| SYNTAX[rng.usize(..SYNTAX.len())]).collect();
        let split = rng.usize(1..=text.len());
        format!("{}{payload}evil{}", &text[..split], &text[split..])
    };
    let (bad_name, bad_value) = (inject(name), inject(value));
    match rng.u8(..10) {
        0 if !is_name_fixed => Item { name: bad_name, value: value.to_owned(), valid: None },
        0 | 1 => Item { name: name.to_owned(), value: bad_value, valid: None },
        kind => {
            let ending = ["", "\n", "\r\n"][usize::from(kind % 3)];
            Item {
                name: name.to_owned(),
                value: format!("{value}{ending}"),
                valid: Some((name.to_owned(), value.to_owned())),
            }
        }
    }
}

/// The file that each template of the manual must produce, or `None` if it must fail.
fn expected(template: &str, port: &Item, hosts: &[Item], instances: &[Item]) -> Option<String> {
    let instances = instances.iter().filter_map(|item| item.valid.as_ref());
    match template {
        "nginx" => {
            let servers: String =
                instances.map(|(_, endpoint)| format!("    server {endpoint};\n")).collect();
            let servers =
                if servers.is_empty() { "    server 127.0.0.1:9 down;\n" } else { &servers };
            let port = &port.valid.as_ref()?.1;
            Some(format!(
                "upstream web {{\n{servers}}}\nserver {{\n    listen {port};\n    location / {{ proxy_pass http://web; }}\n}}\n"
            ))
        }
        "haproxy" => {
            let servers: String = instances
                .map(|(board, endpoint)| format!("    server {board} {endpoint} weight 1\n"))
                .collect();
            let (port, timeouts) = (
                &port.valid.as_ref()?.1,
                "    timeout connect 5s\n    timeout client 1m\n    timeout server 1m",
            );
            Some(format!("listen web\n    bind :{port}\n{timeouts}\n{servers}"))
        }
        "dnsmasq" => hosts
            .iter()
            .map(|host| {
                host.valid
                    .as_ref()
                    .map(|(name, address)| format!("address=/{name}.lan/{address}\n"))
            })
            .collect(),
        _ => panic!("the manual has a template {template} that this test does not know"),
    }
}

/// `ROUNDS=2000` takes a few minutes.
#[test]
fn the_manuals_templates_keep_their_structure() {
    let manual = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/use/templates.md"))
        .expect("the manual");
    let templates = Vec::from_iter(
        manual.split("```jinja\n").skip(1).filter_map(|block| block.split("```").next()),
    );
    assert_eq!(templates.len(), 3);
    let (site, mut failures) = (Site::new(""), 0);
    let rounds = env_number("ROUNDS").unwrap_or(20);
    for seed in 0..rounds {
        let mut rng = fastrand::Rng::with_seed(seed);
        let port = random_item(&mut rng, "port", &(8000 + seed).to_string(), true);
        let [hosts, instances] = ["", ":80"].map(|port| {
            let numbers = 0..rng.u8(..4);
            Vec::from_iter(numbers.map(|n| {
                random_item(&mut rng, &format!("{n}-board"), &format!("10.0.0.{n}{port}"), false)
            }))
        });
        site.board.ok(&["del", "--prefix", ""]);
        let ports = [("site/", &port), ("balancer/", &port)].into_iter();
        for (prefix, item) in ports
            .chain(hosts.iter().map(|host| ("hosts/", host)))
            .chain(instances.iter().map(|one| ("services/web/", one)))
        {
            site.put(&format!("{prefix}{}", item.name), &item.value);
        }
        for template in &templates {
            let name = template.trim_start_matches("{# ").split(".j2").next().expect("a name");
            site.write("in.j2", template);
            site.write("out", "old");
            let result = site.run(&["render", "in.j2", "out", "--once", "--strict"]);
            let expected = expected(name, &port, &hosts, &instances);
            assert_eq!(result.is_ok(), expected.is_some(), "seed {seed}, {name}: {result:?}");
            assert_eq!(
                site.read("out"),
                expected.as_deref().unwrap_or("old"),
                "seed {seed}, {name}"
            );
            failures += u64::from(result.is_err());
        }
    }
    assert!((1..2 * rounds).contains(&failures), "{failures} renders failed");
}
