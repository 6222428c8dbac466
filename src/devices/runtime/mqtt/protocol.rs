//! Sets up the protocol library, and passes it the broker's bytes. This module does no I/O.

use mqtt_protocol_core::mqtt::common::Cursor;
use mqtt_protocol_core::mqtt::connection::{ConnectionOptions, Event};
use mqtt_protocol_core::mqtt::packet::{Packet, Qos, v3_1_1};
use mqtt_protocol_core::mqtt::result_code::MqttError;
use mqtt_protocol_core::mqtt::role::Client;
use mqtt_protocol_core::mqtt::{Connection, Version};

/// The largest message that is read: the config of a board with 1000 devices.
const MESSAGE_BYTES_MAX: u32 = 2 << 20;

pub fn new_connection() -> Connection<Client> {
    let options = ConnectionOptions::new().maximum_packet_size_recv(MESSAGE_BYTES_MAX);
    Connection::with_options(Version::V3_1_1, options)
}

/// Reads up to one packet, and acknowledges it. After an error event, drop the connection.
///
/// The library can acknowledge packets itself, but then panics if a message has the invalid ID 0.
pub fn receive_packet(
    connection: &mut Connection<Client>,
    bytes: &mut Cursor<&[u8]>,
) -> Vec<Event> {
    let mut events = connection.recv(bytes);
    let response = events.iter().find_map(|event| match event {
        Event::NotifyPacketReceived(packet) => acknowledgement(packet),
        _ => None,
    });

    match response {
        Some(Ok(packet)) => events.extend(connection.send(packet)),
        Some(Err(error)) => return vec![Event::NotifyError(error)],
        None => {}
    }
    events
}

/// Solder subscribes at QoS 0, which has no acknowledgements, but a broker may ignore that.
fn acknowledgement(packet: &Packet) -> Option<Result<Packet, MqttError>> {
    Some(match packet {
        Packet::V3_1_1Publish(publish) if publish.qos() == Qos::AtLeastOnce => {
            v3_1_1::Puback::builder().packet_id(publish.packet_id()?).build().map(Packet::from)
        }
        Packet::V3_1_1Publish(publish) if publish.qos() == Qos::ExactlyOnce => {
            v3_1_1::Pubrec::builder().packet_id(publish.packet_id()?).build().map(Packet::from)
        }
        Packet::V3_1_1Pubrel(release) => {
            v3_1_1::Pubcomp::builder().packet_id(release.packet_id()).build().map(Packet::from)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use mqtt_protocol_core::mqtt::packet::GenericPacketTrait as _;

    use super::*;

    /// Returns what a client that has logged in sends in response to a packet.
    fn response_to(packet: &[u8]) -> Result<Vec<u8>, MqttError> {
        let mut connection = new_connection();
        let _ = connection.checked_send(v3_1_1::Connect::builder().client_id("hall")?.build()?);
        receive_packet(&mut connection, &mut Cursor::new(&[0x20, 2, 0, 0][..]));

        let mut sent = Vec::new();
        for event in receive_packet(&mut connection, &mut Cursor::new(packet)) {
            match event {
                Event::RequestSendPacket { packet, .. } => sent = packet.to_continuous_buffer(),
                Event::NotifyError(error) => return Err(error),
                _ => {}
            }
        }
        Ok(sent)
    }

    #[test]
    fn acknowledges_messages_above_qos_0() {
        assert_eq!(response_to(b"\x30\x03\0\x01a"), Ok(Vec::new()));
        assert_eq!(response_to(b"\x32\x05\0\x01a\0\x07"), Ok(vec![0x40, 2, 0, 7]));
        assert_eq!(response_to(b"\x34\x05\0\x01a\0\x07"), Ok(vec![0x50, 2, 0, 7]));
        assert_eq!(response_to(b"\x62\x02\0\x07"), Ok(vec![0x70, 2, 0, 7]));
    }

    #[test]
    fn the_id_0_is_an_error() {
        for packet in [&b"\x32\x05\0\x01a\0\0"[..], b"\x34\x05\0\x01a\0\0", b"\x62\x02\0\0"] {
            assert_eq!(response_to(packet), Err(MqttError::MalformedPacket), "{packet:?}");
        }
    }
}
