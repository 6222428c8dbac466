//! Stored data must not change the structure of a rendered file or of a command's output.
//!
//! Any client can write keys. If a Jinja template prints the key `v` with `x={{ get('v') }}`, a
//! line break in the value would add a line to a config file. `solder render` rejects that, unless
//! the template quotes the value or clearly expects several lines. The fixture stores each template
//! as `in.j2`.

use serde_json::json;
use test_support::golden::assert_message;
use test_support::{assert_contains, require};

use super::RenderFixture;

/// Templates that print a stored value in the middle of a line, each in a different way.
const INLINE_TEMPLATES: [&str; 15] = [
    "x={{ get('v') }}",
    "{{ get('v') }};",
    "{{ 'x=' ~ get('v') }}",
    "{{ ('x=' ~ get('v')) | trim }}",
    "{{ get('port') }}\nx={{ get('v') | trim | upper }}",
    "x={{ get('v').rstrip('\\n') }}",
    "x={{ get('v') | replace('a', 'c') | escape | safe }}",
    "{{ 'x=%s' | format(get('v')) }}",
    "{{ 'x={}'.format(get('v')) }}",
    "{{ ['x', get('v')] | join('=') }}",
    "{{ get('v') | raw }}\nx={{ get('v') }}",
    "{% macro m(v) %}\nx={{ v }}\n{% endmacro %}\n{{ m(get('v')) | trim }}",
    "{% macro m(v) %}\nx={{ v }}\n{% endmacro %}\n{{ m(get('v')) | indent }}",
    "{% set block %}x={{ get('v') }}{% endset %}{{ block }}",
    "x={{ json(get('json')).list[0] }}",
];

#[test]
#[ignore = "slow"]
fn rejects_a_stored_line_break_or_nul_within_a_line() {
    let fixture = RenderFixture::new();
    // This key's line break is harmless where it is used, so no error may name the key.
    fixture.put_key("port", "80\n");

    for value in ["a\nb", "a\rb", "a\0b", "a\r\nb\n"] {
        fixture.put_key("v", value);
        fixture.put_key("json", &json!({ "list": [value.to_uppercase()] }).to_string());

        // A template has the same error for all four values.
        for template in INLINE_TEMPLATES {
            assert_message(template, &fixture.render_error(template));
        }
    }
}

#[test]
fn the_error_names_the_key_that_has_the_line_break() {
    let fixture = RenderFixture::new();

    fixture.put_key("port", "80\n");
    let error = fixture.render_error("{{ get('port') }};");
    assert_contains(&error, r#"key "port""#);

    fixture.put_key("names/a\nb=", "1");
    let error = fixture.render_error("{% for name in keys('names/') %}{{ name }}=1{% endfor %}");
    assert_contains(&error, r#"key "names/a\nb=""#);

    fixture.put_key("services/web/hall", r#"{"addresses":["10.0.0.1"],"meta":{"path":"/\nc"}}"#);
    let error = fixture.render_error("x={{ services('web')[0].meta.path }}");
    assert_contains(&error, "services/web/hall");
}

/// To find stored line breaks, Solder renders a second time with markers in their place. This
/// template prints the value only in the first pass, so the second pass proves nothing.
#[test]
fn rejects_a_template_that_hides_a_line_break_from_the_check() {
    let fixture = RenderFixture::new();
    fixture.put_key("v", "a\r\nb\n");

    let error = fixture.render_error("{% if '\\n' in get('v') %}x={{ get('v') }}{% endif %}");

    assert_message("error", &error);
}

#[test]
#[ignore = "slow"]
fn keeps_line_breaks_that_the_template_handles() {
    let fixture = RenderFixture::new();
    fixture.put_key("lf", "80\n");
    fixture.put_key("crlf", "81\r\n");
    fixture.put_key("cert", "A\nB\n");
    fixture.put_key("list", "a,b\n");
    fixture.put_key("rare", "a\rb\u{2028}c");

    for (template, expected) in [
        // A final line break at the end of a line.
        ("a={{ get('lf') }}\nb={{ get('crlf') }}", "a=80\n\nb=81\r\n"),
        (
            "{% macro m(v) %}\na={{ v }}\nb\n{% endmacro %}\n({{ m(get('lf')) | trim }})",
            "(a=80\n\nb)",
        ),
        // Filters that allow, quote, indent or remove line breaks.
        ("x={{ get('cert') | raw }};", "x=A\nB\n;"),
        (
            "x={{ get('cert') | shell }} {{ get('cert') | ini }} {{ [get('cert')] }}",
            "x='A\nB\n' \"A\\nB\\n\" ['A\\nB\\n']",
        ),
        ("x: |\n  {{ get('cert') | indent(2) }}", "x: |\n  A\n  B"),
        ("x: |\n  {{ get('rare') | indent(width=2) }}", "x: |\n  a\r  b\u{2028}  c"),
        ("{% if '\\n' in get('cert') %}x={{ get('cert') | indent(1) }}{% endif %}", "x=A\n B"),
        ("x={{ {'a': get('cert')} | json(indent=2) }}", "x={\n  \"a\": \"A\\nB\\n\"\n}"),
        ("x={{ [get('lf') | int, get('crlf') | word] | join('\\n') }};", "x=80\n81;"),
        // The template splits the value, or inserts its own line breaks.
        (
            "{% for line in get('cert').split('\\n') if line %}\nx={{ line }};\n{% endfor %}",
            "x=A;\nx=B;\n",
        ),
        ("x={{ get('cert').splitlines() | join('\\n') }};", "x=A\nB;"),
        ("# {{ get('cert') | replace('\\n', '\\n# ') }}", "# A\n# B\n# "),
        ("x={{ get('list') | replace(',', '\\n') }}", "x=a\nb\n"),
    ] {
        assert_eq!(fixture.render(template), expected, "{template}");
        assert_eq!(fixture.cli().ok("render in.j2 - --strict"), expected, "{template}");
    }
}

#[test]
#[ignore = "slow"]
fn only_strict_mode_rejects_a_multiline_value_on_its_own_lines() {
    let fixture = RenderFixture::new();
    fixture.put_key("cert", "A\nB\n");

    for (template, expected) in [
        ("<ca>\n{{ get('cert') }}\n</ca>", "<ca>\nA\nB\n\n</ca>"),
        ("  {{ get('cert') | trim | replace('A', 'C') | lower }}\n", "  c\nb\n"),
        ("{{ [get('cert'), get('cert')] | join('\\n') }}", "A\nB\n\nA\nB\n"),
    ] {
        assert_eq!(fixture.render(template), expected, "{template}");
        assert_message(template, &fixture.cli().fails("render in.j2 - --strict"));
    }
}

#[test]
#[ignore = "slow"]
fn validating_filters_trim_valid_values_and_reject_others() {
    let fixture = RenderFixture::new();

    for (filter, valid, invalid_values) in [
        ("word", "Küche-2.a", vec!["a b", "", "a;", "#a", "a\\"]),
        ("address", "fd00::A", vec!["10.0.0.999", "10.0.0.1/8", "host"]),
        ("hostname", "nas-1.lan", vec!["a/b", "-a", "a..b", "ü"]),
    ] {
        // Each filter also exists as a test, which does not fail the template.
        let with_filter = "{{ get('v') | NAME }};".replace("NAME", filter);
        let with_test = "{{ 'invalid' if get('v') is not NAME }}".replace("NAME", filter);

        fixture.put_key("v", &format!("{valid}\r\n"));
        assert_eq!(fixture.render(&with_filter), format!("{valid};"));

        for value in invalid_values {
            fixture.put_key("v", value);
            assert_message(&format!("{filter} {value:?}"), &fixture.render_error(&with_filter));
            assert_eq!(fixture.render(&with_test), "invalid", "{filter} {value:?}");
        }
    }
}

#[test]
fn invalid_instances_are_skipped_and_add_no_lines() {
    let fixture = RenderFixture::with_template(
        "{% for web in services('web') %}{{ web.board }};{% endfor %}{{ self.services | length }}",
    );
    fixture.put_key("services/web/valid", "10.0.0.1:80");
    // The invalid instances have a line break or spaces in the board's name, a line break in a tag,
    // a host name instead of an address, and a value that is not UTF-8.
    fixture.put_key("services/web/a\nadded", "10.0.0.2:80");
    fixture.put_key("services/web/a 10.0.0.9:22 #", "10.0.0.2:80");
    fixture.put_key("services/web/tagged", r#"{"addresses":["10.0.0.3"],"tags":["a\nadded"]}"#);
    fixture.put_key("services/web/named", "example:80");
    let not_utf8 = b"{\"meta\":{\"room\":\"K\xfcche\"}}";
    fixture.server.client().put(b"services/web/latin1", not_utf8).unwrap();
    let unhealthy = r#"{"addresses":["10.0.0.3"],"healthy":false,"error":"a\nadded"}"#;
    fixture.put_key("services/db/hall", unhealthy);

    // Each of the five invalid instances of `web` causes a warning of one line. `self.services` is
    // empty, because no instance is on the local board, `kitchen`.
    let output = fixture.cli().run("render in.j2 -");
    assert!(output.is_success(), "{output:?}");
    assert_eq!(output.stdout, "valid;0");
    assert_eq!(output.stderr.lines().count(), 5, "{output:?}");

    // Other commands escape line breaks, also in the key where `render` reports its failures.
    fixture.put_key("solder/trouble/hall/render", "a\nadded");
    for command in ["status", "service list"] {
        let stdout = fixture.cli().run(command).stdout;
        assert!(stdout.contains(r"a\nadded") && !stdout.contains("\nadded"), "{stdout}");
    }
}

#[test]
#[ignore = "needs git"]
fn git_reads_back_what_the_ini_filter_writes() {
    require::programs(&["git"]);
    let fixture = RenderFixture::with_template("[a]\nb = {{ get('v') | ini }}\n");
    let git = fixture.cli().program("git");

    for value in ["plain", " a\t\"b\" \\ ;#\n", "\x01\x08\x0c\x1b\x7f\u{85}", "5%", ""] {
        fixture.put_key("v", value);
        fixture.cli().ok("render in.j2 out --once");

        assert_eq!(git.ok("config --null --file out a.b"), format!("{value}\0"));
    }

    // The format has no escape for a carriage return.
    fixture.put_key("v", "a\rb");
    assert_message("carriage return", &fixture.cli().fails("render in.j2 -"));
}
