//! The fuzz target for messages from the system bus.

use solder_base::dbus::{Body, Message, Method, decode, encode_call};

/// Decodes the input as a sequence of messages.
pub fn dbus_message(data: &[u8]) {
    let mut rest = data;
    while let Ok(Some((message, length))) = decode(rest) {
        assert!((1..=rest.len()).contains(&length), "{length} bytes of {}", rest.len());
        let (bytes, after) = rest.split_at(length);

        let (alone, _) = decode(bytes).expect("valid").expect("complete");
        assert_eq!(alone, message, "the next message has changed this message");
        for prefix in [&bytes[..length / 2], &bytes[..length - 1]] {
            assert!(matches!(decode(prefix), Ok(None)), "{} of {length} bytes", prefix.len());
        }

        read_body(&message);
        check_round_trip(&message);
        rest = after;
    }
}

/// Reads the body in each way that Solder reads the messages of avahi and systemd.
fn read_body(message: &Message) {
    let _ = message.body().variant_text();
    let _ = message.body().variant_u32();
    let _ = message.body().variant_bool();

    let mut body = message.body();
    let _ = body.u32().and_then(|_| body.text());
    let mut body = message.body();
    let _ = body.enter_first_struct().and_then(|()| body.text());
}

/// Solder calls objects whose paths it has received, so any text must survive encoding.
fn check_round_trip(message: &Message) {
    let Message { path, interface, name, .. } = message;
    let method = Method { service: "a.B", path, interface, name };
    let call = encode_call(1, method, &Body::default().text(name).u32(7));

    // Replacing invalid UTF-8 can make the call too long to decode.
    let Ok(decoded) = decode(&call) else { return assert!(call.len() > 64 << 10) };
    let (again, length) = decoded.expect("complete");
    assert_eq!(length, call.len());
    assert_eq!([&again.path, &again.interface, &again.name], [path, interface, name]);

    let mut body = again.body();
    assert_eq!(body.text().ok().as_ref(), Some(name));
    assert_eq!(body.u32().ok(), Some(7));
}
