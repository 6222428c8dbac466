//! Renders the manual's example templates for nginx, HAProxy and dnsmasq with `solder render`,
//! using random and partly malformed keys.
//!
//! Each seed generates a port, some hosts and some instances of the service `web`. A few of their
//! names and values contain config file syntax, such as line breaks and quotes. An invalid instance
//! must be skipped. An invalid port or host must fail the command and leave the old file.
//!
//! `ROUNDS` sets the number of seeds. `ROUNDS=2000` takes a few minutes.

use std::fs;

use fastrand::Rng;
use test_support::{random, repo_path};

use super::RenderFixture;

/// Text that has a special meaning in some config file or in a template.
const SYNTAX: [&str; 14] =
    ["\n", "\r", "\0", "\r\n", " ", "\t", ";", "#", "}", "\"", "\\", "/", "\u{2028}", "{{ 1 }}"];

const LINE_ENDINGS: [&str; 3] = ["", "\n", "\r\n"];

/// A key to store, without its prefix.
struct Entry {
    name: String,
    value: String,
    /// False if the name or the value has inserted syntax.
    is_valid: bool,
}

impl Entry {
    /// Returns the entry with a malformed name or value, with a probability of one in five.
    /// Otherwise the entry is valid, and its value may end in a line break.
    fn random(rng: &mut Rng, name: &str, value: &str) -> Entry {
        let bad_name = insert_syntax(rng, name);
        let bad_value = insert_syntax(rng, value);

        // The templates read the port by its name, so that name must stay.
        let can_rename = name != "port";
        let choice = rng.u8(..10);
        match choice {
            0 if can_rename => Entry { name: bad_name, value: value.to_owned(), is_valid: false },
            0 | 1 => Entry { name: name.to_owned(), value: bad_value, is_valid: false },
            _ => {
                let ending = LINE_ENDINGS[usize::from(choice) % LINE_ENDINGS.len()];
                Entry { name: name.to_owned(), value: format!("{value}{ending}"), is_valid: true }
            }
        }
    }

    /// Returns the value as a template must print it, or `None` if the entry is invalid.
    fn printed_value(&self) -> Option<&str> {
        self.is_valid.then(|| self.value.trim_end())
    }
}

/// Inserts one to three pieces of [`SYNTAX`] and a word, anywhere after the first character.
fn insert_syntax(rng: &mut Rng, text: &str) -> String {
    let mut syntax = String::new();
    for _ in 0..rng.usize(1..4) {
        syntax += SYNTAX[rng.usize(..SYNTAX.len())];
    }
    let (before, after) = text.split_at(rng.usize(1..=text.len()));
    format!("{before}{syntax}evil{after}")
}

/// Returns up to three entries that map a board's name to an address followed by `suffix`.
fn random_addresses(rng: &mut Rng, suffix: &str) -> Vec<Entry> {
    let mut entries = Vec::new();
    for n in 0..rng.u8(..4) {
        entries.push(Entry::random(rng, &format!("{n}-board"), &format!("10.0.0.{n}{suffix}")));
    }
    entries
}

/// The content of the store for one seed, and the files that it must produce.
struct StoreContent {
    port: Entry,
    hosts: Vec<Entry>,
    instances: Vec<Entry>,
}

impl StoreContent {
    fn random(seed: u64) -> StoreContent {
        let mut rng = Rng::with_seed(seed);
        StoreContent {
            port: Entry::random(&mut rng, "port", &(8000 + seed).to_string()),
            hosts: random_addresses(&mut rng, ""),
            instances: random_addresses(&mut rng, ":80"),
        }
    }

    /// Replaces all keys in the store.
    fn store(&self, fixture: &RenderFixture) {
        fixture.cli().ok("del --prefix ''");
        fixture.put_key("site/port", &self.port.value);
        fixture.put_key("balancer/port", &self.port.value);
        for host in &self.hosts {
            fixture.put_key(&format!("hosts/{}", host.name), &host.value);
        }
        for instance in &self.instances {
            fixture.put_key(&format!("services/web/{}", instance.name), &instance.value);
        }
    }

    /// Returns the file that a template must produce, or `None` if rendering must fail.
    fn expected_file(&self, template_name: &str) -> Option<String> {
        match template_name {
            "nginx" => self.nginx_config(),
            "haproxy" => self.haproxy_config(),
            "dnsmasq" => self.dnsmasq_config(),
            _ => panic!("the test lacks the manual's template {template_name}"),
        }
    }

    fn nginx_config(&self) -> Option<String> {
        let mut servers = String::new();
        for endpoint in self.instances.iter().filter_map(Entry::printed_value) {
            servers += &format!("    server {endpoint};\n");
        }
        if servers.is_empty() {
            // nginx rejects an empty upstream, so the template adds a placeholder.
            servers += "    server 127.0.0.1:9 down;\n";
        }

        let mut config = format!("upstream web {{\n{servers}}}\n");
        config += "server {\n";
        config += &format!("    listen {};\n", self.port.printed_value()?);
        config += "    location / { proxy_pass http://web; }\n";
        config += "}\n";
        Some(config)
    }

    fn haproxy_config(&self) -> Option<String> {
        let mut config = format!("listen web\n    bind :{}\n", self.port.printed_value()?);
        config += "    timeout connect 5s\n    timeout client 1m\n    timeout server 1m\n";
        for instance in &self.instances {
            if let Some(endpoint) = instance.printed_value() {
                config += &format!("    server {} {endpoint} weight 1\n", instance.name);
            }
        }
        Some(config)
    }

    fn dnsmasq_config(&self) -> Option<String> {
        let mut config = String::new();
        for host in &self.hosts {
            config += &format!("address=/{}.lan/{}\n", host.name, host.printed_value()?);
        }
        Some(config)
    }
}

/// Returns the content of each `jinja` code block in the manual.
fn templates_in_manual() -> Vec<String> {
    let manual = fs::read_to_string(repo_path("docs/use/templates.md")).unwrap();
    let blocks = manual.split("```jinja\n").skip(1);
    blocks.map(|block| block.split_once("```").unwrap().0.to_owned()).collect()
}

/// Each template starts with a comment that has its file name, such as `{# nginx.j2 #}`.
fn template_name(template: &str) -> &str {
    template.trim_start_matches("{# ").split_once(".j2").unwrap().0
}

#[test]
#[ignore = "slow"]
fn malformed_data_never_changes_the_structure_of_the_examples() {
    let templates = templates_in_manual();
    assert_eq!(templates.len(), 3);
    let fixture = RenderFixture::new();
    let seed_count = random::env_number("ROUNDS").unwrap_or(20);
    let mut failed_renders = 0;

    for seed in 0..seed_count {
        let content = StoreContent::random(seed);
        content.store(&fixture);

        for template in &templates {
            fixture.write_file("in.j2", template);
            fixture.write_file("out", "old");

            let output = fixture.cli().run("render in.j2 out --once --strict");

            let name = template_name(template);
            let expected = content.expected_file(name);
            assert_eq!(output.is_success(), expected.is_some(), "seed {seed}, {name}: {output:?}");
            let expected = expected.as_deref().unwrap_or("old");
            assert_eq!(fixture.read_file_or_empty("out"), expected, "seed {seed}, {name}");
            if !output.is_success() {
                failed_renders += 1;
            }
        }
    }

    // The seeds must cover both outcomes: some renders fail, but fewer than two of three.
    assert!((1..2 * seed_count).contains(&failed_renders), "{failed_renders} renders failed");
}
