//! Tests boards and devices that get other names: their commands and wires go with them.

use std::fs;

use test_support::wait::until;

use super::site::Site;

fn ok(site: &Site, at: usize, arguments: &[&str]) -> String {
    let said = site.command(at, arguments);
    assert_eq!(said.status, 0, "{said:?}\n{}", site.log_tails());
    said.output
}

fn is(site: &Site, device: &str, value: &str) {
    let key = format!("devices/{device}");
    until(&format!("{device} is {value}"), || {
        site.command(0, &["get", "--print-value-only", &key]).output.trim() == value
    });
}

#[test]
fn commands_and_wires_follow_a_new_name() {
    let Some(mut site) = Site::build(2) else { return };
    let file = site.scratch.path().join("solder.toml");
    let start = |site: &mut Site, name: &str, devices: &str| {
        fs::write(&file, format!("name = \"{name}\"\ngpio = \"simulated\"\n{devices}"))
            .expect("room");
        site.boards[0].kill();
        site.serve(0, &["--config-file", file.to_str().expect("UTF-8")]);
        site.wait_until_serving(0);
    };
    start(&mut site, "kitchen", "[devices.button]\nline = \"GPIO27\"\n");
    is(&site, "kitchen/button", "off");
    ok(&site, 0, &["gpio", "set", "kitchen/GPIO17", "on"]);
    ok(&site, 0, &["gpio", "wire", "kitchen/button", "kitchen/GPIO17", "--toggle"]);
    ok(&site, 0, &["put", "devices/kitchen/GPIO17/schedule", "paused 18:00 to 23:00"]);
    let url = site.invite(0, &[]);
    site.serve(1, &["--discovery", &url, "--gpio=simulated"]);
    site.wait_until_serving(1);
    ok(&site, 1, &["gpio", "set", "n2/GPIO5", "off"]);
    ok(&site, 1, &["gpio", "wire", "kitchen/button", "n2/GPIO5", "--toggle"]);

    let lamp = "[devices.lamp]\nline = \"GPIO17\"\ndirection = \"output\"\n[devices.bell]\nline = \"GPIO27\"\n";
    start(&mut site, "hall", lamp);
    is(&site, "hall/lamp", "on");
    assert_eq!(ok(&site, 0, &["get", "--prefix", "--keys-only", "devices/kitchen"]).trim(), "");
    ok(&site, 0, &["gpio", "press", "hall/bell"]);
    is(&site, "hall/lamp", "off");
    // The other board counts presses only once it has read the input under its new name.
    until("the moved wire toggles n2/GPIO5", || {
        let is_on = ok(&site, 1, &["gpio", "get", "n2/GPIO5"]).trim() == "on";
        if !is_on {
            ok(&site, 0, &["gpio", "press", "hall/bell"]);
        }
        is_on
    });

    // What must begin with another level is not switched by the command that moves.
    let light = "[devices.light]\nline = \"GPIO17\"\ndirection = \"output\"\nlongest-on = \"1h\"\n";
    ok(&site, 0, &["gpio", "set", "hall/lamp", "on"]);
    start(&mut site, "hall", light);
    is(&site, "hall/light", "off");
    is(&site, "hall/light/set", "off");
    let wires = ok(&site, 0, &["get", "--prefix", "--keys-only", "devices/hall/light/wire/"]);
    assert_eq!(wires.trim(), "devices/hall/light/wire/hall/bell");
    is(&site, "hall/light/schedule", "paused 18:00 to 23:00");
}
