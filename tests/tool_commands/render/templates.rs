//! The functions and filters that `solder render` provides to Jinja templates, and their errors.
//!
//! The fixture's server is the board `kitchen`. The key `no` never exists.

use std::thread;

use serde_json::json;
use test_support::assert_contains;
use test_support::client::b64;
use test_support::golden::assert_message;

use super::RenderFixture;

/// Renders each template, and compares the result with the text next to it.
#[track_caller]
fn assert_renders(fixture: &RenderFixture, cases: &[(&str, &str)]) {
    for (template, expected) in cases {
        assert_eq!(fixture.render(template), *expected, "{template}");
    }
}

#[test]
fn reads_keys_and_json_values() {
    let fixture = RenderFixture::new();
    fixture.put_key("a/x", "1");
    fixture.put_key("a/y", r#"{"port":80}"#);

    let cases = [
        // A template from a Windows editor has a byte order mark and CRLF.
        ("\u{feff}{{ get('a/x') | int + 1 }}\r\n", "2\n"),
        (
            "{% for name, value in keys('a/').items() %}\n{{ name }}={{ value[0] }}\n{% endfor %}\n",
            "x=1\ny={\n",
        ),
        ("{{ json(get('a/y')).port }} {{ (get('a/y') | from_json).port }}", "80 80"),
    ];
    assert_renders(&fixture, &cases);
}

#[test]
fn a_missing_key_can_have_a_default() {
    let cases = [
        ("{{ get('no', 1) }}", "1"),
        ("{{ get('no', default=2) }}", "2"),
        ("{{ get('no') | default(3) }}", "3"),
        ("{{ 4 if get('no') is not defined }}", "4"),
        (
            "{{ get('no', 1) }}{{ get('no', default=2) }}{{ get('no') | default(3) }}\
             {{ 4 if get('no') is not defined }}",
            "1234",
        ),
        (
            "{% set no = get('no') %}\
             {{ no | default(1) }}{{ no | default(2) }}{{ no if no is defined }}",
            "12",
        ),
    ];
    assert_renders(&RenderFixture::new(), &cases);
}

#[test]
fn any_other_use_of_a_missing_key_is_an_error() {
    let fixture = RenderFixture::new();

    for expression in [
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
        // A default or a test elsewhere in the expression does not excuse the first use.
        "[get('no')] | join ~ self.settings.port | default(80)",
        "[get('no')] | join ~ get('no') | default(80)",
        "[get('no')] | length ~ (other is defined)",
    ] {
        let template = ["{{", expression, "}}"].join(" ");
        assert_message(expression, &fixture.render_error(&template));
    }
}

#[test]
fn converts_text_to_numbers_and_booleans() {
    let fixture = RenderFixture::new();
    fixture.put_key("padded", "\u{feff} 8080\r\n");

    let cases = [
        ("{{ get('padded') | int }}", "8080"),
        ("{{ get('padded') | int(80) }}", "8080"),
        ("{{ get('padded') | float }}", "8080.0"),
        ("{{ 'nan' | int(7) }}", "7"),
        ("{{ 'ff' | int(base=16) }}", "255"),
        ("{{ 2.5 | int }}", "2"),
        ("{{ 'never' if 'False' | bool }}", ""),
    ];
    assert_renders(&fixture, &cases);
}

#[test]
fn quotes_values_for_each_file_format() {
    let fixture = RenderFixture::new();
    fixture.put_key("plain", "1");
    fixture.put_key("special", "it's \"so\"\n#2");

    let cases = [
        ("{{ get('special') | json }}", r#""it's \"so\"\n#2""#),
        ("{{ [1] | tojson(indent=2) }}", "[\n  1\n]"),
        ("{{ get('special') | shell }}", "'it'\\''s \"so\"\n#2'"),
        ("{{ get('plain') | ini }} {{ get('special') | ini }}", r#"1 "it's \"so\"\n#2""#),
        ("{{ ['no', '\u{85}'] | yaml }}", r#"["no","\u0085"]"#),
        (
            "{{ [1e-7, 1.5e-7, 1e30, '1e-7', true] | yaml }}",
            r#"[1.0e-7,1.5e-7,1.0e+30,"1e-7",true]"#,
        ),
        ("{{ 'A=5%\\r' | systemd }}", r#""A=5%%\r""#),
    ];
    assert_renders(&fixture, &cases);
}

/// The key `services/SERVICE/BOARD` describes an instance of a service, as JSON or as
/// `ADDRESS:PORT`. `self` is the local board, whose own settings override those in `settings/all/`.
#[test]
fn reads_healthy_instances_and_the_settings_of_its_board() {
    let fixture = RenderFixture::new();
    fixture.put_key("services/web/hall", r#"{"addresses":["fd00::2"],"port":81,"tags":["v2"]}"#);
    fixture.put_key("services/web/kitchen", "10.0.0.1:80");
    fixture.put_key("services/web/shed", r#"{"addresses":["10.0.0.3"],"healthy":false}"#);
    fixture.put_key("settings/all/interval", "30");
    fixture.put_key("settings/kitchen/interval", "5");

    let cases = [
        (
            "{% for web in services('web') %}{{ web.board }} {{ web.endpoint }};{% endfor %}",
            "hall [fd00::2]:81;kitchen 10.0.0.1:80;",
        ),
        ("{{ services('web', 'v2') | map(attribute='address') | join }}", "fd00::2"),
        ("{{ services('no') | length }}", "0"),
        (
            "{{ self.board }} {{ self.settings.interval }} {{ self.services.web.port }}",
            "kitchen 5 80",
        ),
    ];
    assert_renders(&fixture, &cases);
}

#[test]
fn lists_all_services_with_ids_and_free_form_tags() {
    let fixture = RenderFixture::new();
    fixture.put_key("services/db/shed", r#"{"addresses":["10.0.0.3"],"healthy":false}"#);
    fixture.put_key(
        "services/web/hall",
        r#"{"addresses":["10.0.0.2"],"tags":["traefik.enable=true"]}"#,
    );
    fixture.put_key("services/web/kitchen/web-2", "10.0.0.1:82");
    fixture.put_key("services/invalid name/hall", "10.0.0.2:80");

    let text = fixture.render(
        "{% for name, instances in services().items() %}\
           {{ name }}:\
           {% for instance in instances %} {{ instance.id }}{{ instance.tags | json }}{% endfor %};\
         {% endfor %}\
         {{ self.services['web-2'].port }}",
    );

    // `db` is listed without its unhealthy instance, and the invalid name is skipped. An instance's
    // ID is the fourth part of its key, or else the service's name.
    assert_eq!(text, r#"db:;web: web["traefik.enable=true"] web-2[];82"#);
}

#[test]
#[ignore = "slow"]
fn errors_give_the_line_and_the_cause() {
    let fixture = RenderFixture::new();
    fixture.put_key("object", r#"{"port":80}"#);
    fixture.put_key("text", "it's \"so\"\n#2");

    for template in [
        "\n{% if %}",
        "{{ '21,5' | float }}",
        "{{ 'inf' | int }}",
        // The filter `json` encodes a value. Only the function `json` parses one.
        "{{ (get('object') | json).port }}",
        "{{ json(get('text')) }}",
        // This template exceeds the limit on the work of one render.
        "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}",
    ] {
        assert_message(template, &fixture.render_error(template));
    }
}

#[test]
#[ignore = "slow"]
fn reads_all_keys_at_one_revision() {
    // The 30 reads in the middle give a writer time to change both keys.
    let fixture = RenderFixture::with_template(
        "{{ get('a', 0) }}\
         {% for n in range(30) %}{{ get('no' ~ n, '') }}{% endfor %} \
         {{ get('b', 0) }}",
    );
    let cli = fixture.cli();

    let reader = thread::spawn(move || {
        for _ in 0..5 {
            // `with_template` has written the file `in.j2`. `-` selects standard output.
            let text = cli.ok("render in.j2 -");
            let (a, b) = text.split_once(' ').unwrap();
            assert_eq!(a, b);
        }
    });

    // While the reader runs, keep setting both keys to the same number in one transaction.
    let mut client = fixture.server.client();
    let mut counter = 0;
    while !reader.is_finished() {
        let value = b64(counter.to_string().as_bytes());
        let put_a = json!({ "request_put": { "key": b64(b"a"), "value": value } });
        let put_b = json!({ "request_put": { "key": b64(b"b"), "value": value } });
        client.call("/v3/kv/txn", &json!({ "success": [put_a, put_b] })).unwrap();
        counter += 1;
    }
    reader.join().unwrap();
}

/// `tests/system/units.sh` passes such files to systemd.
#[test]
fn quotes_a_value_for_an_environment_file() {
    let fixture = RenderFixture::with_template("A={{ get('a') | systemd_env }}\nB=1\n");
    fixture.put_key("a", " it's \"$x\" `y` 5% #ü\\\r\nC=2\n");

    let text = fixture.cli().ok("render in.j2 - --strict");

    assert_eq!(text, "A=\" it's \\\"\\$x\\\" \\`y\\` 5% #ü\\\\\r\nC=2\n\"\nB=1\n");
}

#[test]
fn names_the_key_but_not_the_value_that_an_environment_file_cannot_hold() {
    let fixture = RenderFixture::new();

    for (end, reason) in [
        ("\0", "contains the character U+0000"),
        ("\u{feff}", "contains the character U+FEFF"),
        ("\u{fdd0}", "contains the character U+FDD0"),
        ("\u{1ffff}", "contains the character U+1FFFF"),
        (&"x".repeat(128 << 10), "is longer than 127 KiB"),
    ] {
        fixture.put_key("a", &format!("hunter2{end}"));

        let error = fixture.render_error("A={{ get('a') | systemd_env }}");

        assert!(error.contains(&format!("the key \"a\" {reason}")), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn explains_the_habits_of_confd_and_consul_template() {
    let fixture = RenderFixture::new();
    fixture.put_key("/app/port", "80");

    for template in [
        r#"{{getv "/app/port"}}"#,
        r#"{{ range service "web" }}{{ .Address }}{{ end }}"#,
        "{{ .Env.HOME }}",
        "{{/* a comment */}}",
    ] {
        assert_contains(&fixture.render_error(template), "written in Jinja, not in Go");
    }
    assert!(!fixture.render_error("{{ get('a' }}").contains("Go"));

    for template in ["{{ keys('/app/*') }}", "{{ get('/app/*', 1) }}"] {
        assert_contains(&fixture.render_error(template), r#"use keys("/app/")"#);
    }

    fixture.write_file("in.j2", "{{ keys('app/') }}{{ services('v2.web') }}{{ keys('/app/') }}");
    let output = fixture.cli().run("render in.j2 -");
    assert!(output.is_success(), "{output:?}");
    assert_message("nothing found", &output.stderr);
}

#[test]
fn commands_point_out_that_a_star_is_no_wildcard() {
    let fixture = RenderFixture::new();
    fixture.put_key("app/port", "80");
    fixture.put_key("a*", "literal");

    for command in ["get", "del", "ls", "export"] {
        assert_contains(&fixture.cli().run([command, "app/*"]).stderr, "* is not a wildcard");
    }
    assert_eq!(fixture.cli().run(["get", "a*"]).stderr, "");
}
