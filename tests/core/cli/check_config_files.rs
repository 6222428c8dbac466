//! The command `solder check-config`: its exit status, the files that it reads, and its warnings
//! about missing hardware.
//!
//! The command prints a *report*: every setting in config file syntax, with its source in a
//! comment. A *drop-in* is a file in `conf.d` next to `solder.toml`.

use std::fs;

use tempfile::TempDir;
use test_support::{Cli, assert_contains, golden};

const WEB_SERVICE: &str = "[service.web]\nport = 80\n";

/// Separates the settings in a report from the warnings about this machine's hardware.
const HARDWARE_HEADING: &str = "\n# This machine\n";

/// Creates a config directory with `conf.d` and these files.
fn config_dir(files: &[(&str, &str)]) -> TempDir {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("conf.d")).unwrap();
    for (name, text) in files {
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

#[test]
fn prints_the_settings_and_creates_no_files() {
    let dir = TempDir::new().unwrap();

    let output = Cli::new().current_dir(&dir).run("check-config -name x --data-dir y");

    assert!(output.is_success() && output.stderr.is_empty(), "{output:?}");
    let data_dir = dir.path().canonicalize().unwrap().join("y");
    assert_contains(&output.stdout, &format!("data-dir = \"{}\"", data_dir.display()));
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
}

#[test]
fn an_invalid_setting_exits_with_status_1() {
    // Solder rejects this flag of etcd, because it needs no client certificate of its own.
    golden::assert_message("stderr", &Cli::new().fails("check-config --client-cert-file=x"));
}

#[test]
fn an_unknown_flag_exits_with_status_2_and_a_suggestion() {
    let output = Cli::new().run("check-config --data-dri x");

    assert_eq!(output.code, Some(2));
    assert_contains(&output.stderr, "'--data-dir'");
}

#[test]
fn checks_a_drop_in_together_with_the_other_files() {
    let dir = config_dir(&[("solder.toml", "name = 'shed'"), ("conf.d/web.toml", WEB_SERVICE)]);
    let cli = Cli::new().current_dir(&dir);

    let report = cli.ok("check-config conf.d/web.toml");
    assert_contains(&report, "\"shed\"");
    assert_contains(&report, "conf.d/web.toml line 2");

    golden::assert_message("missing file", &cli.fails("check-config conf.d/wbe.toml"));

    fs::write(dir.path().join("conf.d/copy.toml"), WEB_SERVICE).unwrap();
    for file in ["solder.toml", "conf.d/web.toml"] {
        golden::assert_message(&format!("duplicate, {file}"), &cli.fails(["check-config", file]));
    }
}

#[test]
fn a_file_with_another_name_has_no_drop_ins() {
    let dir = config_dir(&[
        ("other.toml", WEB_SERVICE),
        ("fragment", WEB_SERVICE),
        ("conf.d/web.toml", WEB_SERVICE),
    ]);

    for file in ["other.toml", "fragment"] {
        // Only `solder.toml` has drop-ins. Reading `conf.d` would define the service twice.
        let report = Cli::new().current_dir(&dir).ok(["check-config", file]);
        assert!(!report.contains("conf.d"), "{report}");
    }
}

/// Returns the report for a valid config file. Checks that standard error repeats exactly the
/// report's hardware warnings.
#[track_caller]
fn report_for(config: &str) -> String {
    let dir = config_dir(&[("solder.toml", config)]);
    let output = Cli::new().current_dir(&dir).run("check-config --config-file solder.toml");
    assert!(output.is_success(), "{output:?}");

    let (_, warnings) = output.stdout.split_once(HARDWARE_HEADING).unwrap_or_default();
    assert_eq!(output.stderr, warnings.replace("# warning", "Warning"));
    output.stdout
}

/// The file may be meant for another machine, so missing hardware is not an error.
#[test]
fn warns_about_hardware_that_this_machine_lacks() {
    let report = report_for(
        "[devices.lamp]
        line = 'no such line'
        direction = output
        [devices.act]
        led = 'no such LED'
        [devices.fan]
        pwm = pwmchip99:0
        [devices.blinds]
        command = /none/blinds left
        [devices.warm]
        sensor = /none/warm",
    );

    // The full text lists this machine's hardware, so only the names are checked.
    let (settings, warnings) = report.split_once(HARDWARE_HEADING).unwrap();
    for (device, missing) in [
        ("lamp", "no such line"),
        ("device act", "no such LED"),
        ("device fan", "pwmchip99"),
        ("device blinds", "/none/blinds"),
        ("device warm", "/none/warm"),
    ] {
        let is_reported =
            warnings.lines().any(|line| line.contains(device) && line.contains(missing));
        assert!(is_reported, "{device} is not in:\n{warnings}");
    }

    // The warnings are comments after the last setting (from line 11 of the file), so the report is
    // still a config file.
    assert!(settings.ends_with("line 11\n"), "{settings}");
    assert!(warnings.lines().all(|line| line.starts_with("# warning: ")), "{warnings}");
    assert_eq!(report_for(&report).matches("# warning").count(), warnings.lines().count());
}

#[test]
fn does_not_warn_about_hardware_that_exists() {
    let report = report_for(
        "gpio = simulated\n[devices.lamp]\nline = GPIO5\n[devices.sh]\nsensor-command = /bin/sh",
    );

    assert!(!report.contains("# warning") && !report.contains(HARDWARE_HEADING), "{report}");
}

#[test]
fn accepts_comment_lines_of_every_style() {
    for marker in ["#", ";", "//", "  ;"] {
        for setting in ["name = \"hall\"", "name: hall"] {
            let comment = format!("{marker} it's a note: [not a list, name = x");
            let dir = config_dir(&[("solder.toml", &format!("{comment}\n{setting}\n{comment}"))]);

            let report = Cli::new().current_dir(&dir).ok("check-config --config-file solder.toml");
            assert_contains(&report, "name = \"hall\"");
        }
    }
}
