//! Generates the seeds for the protocols of other programs: D-Bus, DNS, mDNS, MQTT and pigpio.

use super::Seed;

// The types of DNS records.
const A: u16 = 1;
const PTR: u16 = 12;
const TXT: u16 = 16;
const SRV: u16 = 33;
const OPT: u16 = 41;
const ANY: u16 = 255;

const CLASS_IN: u16 = 1;

/// The first byte of a stream's seed, which makes each read 8 bytes long.
const READ_SIZE: &[u8] = &[7];

pub(super) fn seeds() -> Vec<Seed> {
    [dbus(), dns(), mdns(), mqtt(), pigpio()].into_iter().flatten().collect()
}

fn dbus() -> Vec<Seed> {
    let signal = [
        &b"l\x04\x01\x01\x0e\0\0\0\x07\0\0\0\x28\0\0\0"[..],
        b"\x01\x01o\0\x02\0\0\0/a\0\0\0\0\0\0",
        b"\x03\x01s\0\x05\0\0\0State\0\0\0",
        b"\x08\x01g\0\x02is\0",
        b"\x02\0\0\0\x05\0\0\0fine!\0",
    ];
    let property = [
        &b"B\x02\x01\x01\0\0\0\x0f\0\0\0\x08\0\0\0\x08"[..],
        b"\x05\x01u\0\0\0\0\x01",
        b"\x01s\0\0\0\0\0\x06active\0",
    ];
    vec![
        Seed::new("dbus_message", "signal", &signal.concat()),
        Seed::new("dbus_message", "big_endian_property", &property.concat()),
    ]
}

fn dns() -> Vec<Seed> {
    let query = |name, kind| [header(0x0100, [1, 0, 0, 0]), question(name, kind)].concat();
    let with_edns = [
        header(0x0100, [1, 0, 0, 1]),
        question("v2.WEB.solder.internal", ANY),
        record("", OPT, 1400, &[]),
    ];
    vec![
        Seed::new("dns_query", "service", &query("_web._tcp.solder.internal", SRV)),
        Seed::new("dns_query", "address", &query("0a000007.addr.solder.internal", A)),
        Seed::new("dns_query", "zone", &query("solder.internal", ANY)),
        Seed::new("dns_query", "edns", &with_edns.concat()),
    ]
}

fn mdns() -> Vec<Seed> {
    let instance = "hall._solder._tcp.local";
    let service = [&[0, 0, 0, 0, 9, 76][..], &name("other.local")].concat();
    let service = record(instance, SRV, CLASS_IN, &service);

    let browse = [
        header(0, [2, 1, 0, 0]),
        question("_solder._tcp.local", PTR),
        question("web.local", ANY),
        record("_solder._tcp.local", PTR, CLASS_IN, &name("attic._solder._tcp.local")),
    ];
    let probe = [header(0, [1, 0, 1, 0]), question(instance, ANY), service.clone()];
    let conflict = [
        header(0x8400, [0, 2, 0, 2]),
        service,
        record(instance, TXT, CLASS_IN, &[0]),
        record("solder-1.local", A, CLASS_IN, &[10, 0, 0, 9]),
        record("web.local", A, CLASS_IN, &[10, 0, 0, 1]),
    ];
    vec![
        Seed::new("mdns_packet", "browse", &browse.concat()),
        Seed::new("mdns_packet", "probe", &probe.concat()),
        Seed::new("mdns_packet", "conflict", &conflict.concat()),
    ]
}

/// `counts` has the number of questions, answers, authorities and additional records.
fn header(flags: u16, counts: [u16; 4]) -> Vec<u8> {
    let id = 7;
    [id, flags].into_iter().chain(counts).flat_map(u16::to_be_bytes).collect()
}

fn name(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for label in text.split_terminator('.').chain([""]) {
        bytes.push(label.len() as u8);
        bytes.extend(label.as_bytes());
    }
    bytes
}

fn question(owner: &str, kind: u16) -> Vec<u8> {
    [&name(owner)[..], &kind.to_be_bytes(), &CLASS_IN.to_be_bytes()].concat()
}

fn record(owner: &str, kind: u16, class: u16, data: &[u8]) -> Vec<u8> {
    let ttl = [0, 120];
    let fields = [kind, class, ttl[0], ttl[1], data.len() as u16].map(u16::to_be_bytes);
    [&name(owner), fields.as_flattened(), data].concat()
}

fn mqtt() -> Vec<Seed> {
    let retained = b"\x31\x07\0\x03a/bON";
    let with_id = b"\x32\x09\0\x03a/b\0\x0121";
    let ping_response = b"\xd0\0";
    let oversized = [&b"\x30\xcd\x01\0\x03a/b"[..], &[b'x'; 200]].concat();
    vec![
        Seed::new("mqtt_stream", "small", &[READ_SIZE, retained, ping_response, with_id].concat()),
        Seed::new("mqtt_stream", "oversized", &[READ_SIZE, &oversized, retained].concat()),
    ]
}

fn pigpio() -> Vec<Seed> {
    let seed = |name, words: &[&[u32]]| {
        let bytes: Vec<u8> = words.concat().into_iter().flat_map(u32::to_le_bytes).collect();
        Seed::new("pigpio_session", name, &[READ_SIZE, &bytes].concat())
    };
    vec![
        // Set the mode, write, and send a pulse whose level is in the extension.
        seed("output", &[&[0, 17, 1, 0], &[4, 17, 1, 0], &[37, 17, 10, 4, 1]]),
        // Set the range, the duty cycle, and the width of a servo's pulses.
        seed("pwm", &[&[6, 18, 1000, 0], &[5, 18, 500, 0], &[8, 18, 1500, 0]]),
        // Open a handle, watch a line, set a watchdog, and close the handle.
        seed("notify", &[&[99, 0, 0, 0], &[19, 0, 1 << 4, 0], &[9, 4, 50, 0], &[21, 0, 0, 0]]),
    ]
}
