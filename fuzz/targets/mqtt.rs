//! Fuzz targets for what an MQTT broker sends: the stream of packets, and the topic and the payload
//! of a message.

use std::time::Instant;

use mqtt_protocol_core::mqtt::common::Cursor;
use mqtt_protocol_core::mqtt::connection::Event;
use mqtt_protocol_core::mqtt::packet::{Packet, v3_1_1};
use solder_device_logic::controller::{NumberSpec, TopicValue};
use solder_device_logic::{Number, NumberRange, StoredCommand};
use solder_device_runtime::mqtt::{
    Inbox, MessageFilter, MqttInput, MqttInputKind, MqttNumber, Topic, TopicMessage, Topics,
    Truncator, new_connection, receive_packet,
};

/// Small enough that short inputs exceed it, and large enough for a length of two bytes.
const BODY_BYTES_MAX: usize = 130;

/// The packet with which a broker accepts a login.
const CONNACK: &[u8] = &[0x20, 2, 0, 0];

/// Passes a broker's packets through the truncator to the protocol library. The first byte of the
/// input chooses the size of each read.
pub fn mqtt_stream(data: &[u8]) {
    let Some((&read_size, stream)) = data.split_first() else { return };
    let read_bytes = usize::from(read_size) + 1;

    let truncated = truncate(stream, usize::MAX);
    assert_eq!(truncate(stream, read_bytes), truncated, "the size of the reads matters");
    assert_eq!(truncate(&truncated, usize::MAX), truncated, "a packet was shortened twice");

    let messages = receive(&truncated, usize::MAX);
    assert_eq!(receive(&truncated, read_bytes), messages, "the size of the reads matters");
    assert!(messages.iter().all(|(topic, payload)| topic.len() + payload.len() <= BODY_BYTES_MAX));

    // A topic that does not fit ends the connection. Otherwise only payload is lost.
    for ((topic, payload), (whole_topic, whole_payload)) in
        messages.iter().zip(receive(stream, usize::MAX))
    {
        assert_eq!(*topic, whole_topic);
        assert!(whole_payload.starts_with(payload));
    }
}

fn truncate(stream: &[u8], read_bytes: usize) -> Vec<u8> {
    let mut truncator = Truncator::new(BODY_BYTES_MAX);
    stream.chunks(read_bytes).flat_map(|piece| truncator.filter(piece)).collect()
}

/// Logs in as a session does, and returns the topics and payloads before the first error.
fn receive(stream: &[u8], read_bytes: usize) -> Vec<(String, Vec<u8>)> {
    let mut connection = new_connection();
    let connect = v3_1_1::Connect::builder().client_id("hall").expect("a valid ID");
    let _ = connection.checked_send(connect.clean_session(true).build().expect("a valid packet"));

    let mut messages = Vec::new();
    for piece in [CONNACK].into_iter().chain(stream.chunks(read_bytes)) {
        let mut cursor = Cursor::new(piece);
        while (cursor.position() as usize) < piece.len() {
            let start = cursor.position();
            for event in receive_packet(&mut connection, &mut cursor) {
                match event {
                    Event::NotifyPacketReceived(Packet::V3_1_1Publish(publish)) => {
                        let payload = publish.payload().as_slice().to_vec();
                        messages.push((publish.topic_name().to_owned(), payload));
                    }
                    Event::NotifyError(_) | Event::RequestClose => return messages,
                    _ => {}
                }
            }
            assert!(cursor.position() > start, "a session would loop forever");
        }
    }
    messages
}

/// Reads a message as a command and as the value of devices. The first line of the input is both
/// the topic and the devices' `field`. The rest is the payload.
pub fn mqtt_message(data: &[u8]) {
    let mut parts = data.splitn(2, |&byte| byte == b'\n');
    let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let payload = parts.next().unwrap_or_default();

    check_topic(&name);
    let _ = StoredCommand::parse_for(&String::from_utf8_lossy(payload), None);

    let values = read_values(&name, payload);
    for value in &values {
        if let TopicValue::Number(number) = value {
            assert!(number.0.is_finite(), "{number:?}");
        }
    }

    // The zero byte must not take the payload over the size limit.
    if payload.len() < 60 << 10 {
        let terminated = [payload, b"\0"].concat();
        assert_eq!(read_values(&name, &terminated), values, "the end of a C string matters");
    }
}

/// Solder must publish a device or a board under a topic that it parses back.
fn check_topic(text: &str) {
    let topics = Topics::new("solder");
    let Some(topic) = topics.parse(text) else { return };

    let published = match &topic {
        Topic::Board(board) => topics.board(board),
        Topic::Device(device, part) => topics.device(device, *part),
    };
    assert!(!published.contains(['+', '#', '\0']), "a broker rejects {published:?}");
    assert_eq!(topics.parse(&published), Some(topic));
}

/// Returns the values that devices of each kind read from a payload.
fn read_values(field: &str, payload: &[u8]) -> Vec<TopicValue> {
    let switch = MqttInput {
        topic: "t".into(),
        field: (!field.is_empty()).then(|| field.to_owned()),
        filter: None,
        availability: None,
        kind: MqttInputKind::Switch { max_age: None },
    };
    let spec = NumberSpec { range: NumberRange::default(), unit: "°C".into(), initial: None };
    let number =
        MqttInputKind::Number(MqttNumber { spec, scale: Number(1.0), offset: Number(0.0) });
    let filter = MessageFilter::parse("id=42").ok();

    let inputs = [
        ("filtered".to_owned(), MqttInput { filter, kind: number.clone(), ..switch.clone() }),
        ("number".to_owned(), MqttInput { kind: number, ..switch.clone() }),
        ("announced".to_owned(), MqttInput { availability: Some("a".into()), ..switch.clone() }),
        ("switch".to_owned(), switch),
    ];
    let now = Instant::now();
    let mut inbox = Inbox::new(inputs.into(), now);
    for topic in ["a", "t"] {
        inbox.receive(now, &TopicMessage { topic, payload, is_retained: false, sent_at: now });
    }

    let updates = inbox.take_batch(now).into_iter().flat_map(|device| device.updates);
    updates.filter_map(|update| update.result.ok()).collect()
}
