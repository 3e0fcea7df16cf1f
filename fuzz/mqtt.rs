//! The target for MQTT.

use nats_server::wire::mqtt as packets;

/// Packets of MQTT clients: what is read can be written and read again.
pub fn mqtt(data: &[u8]) {
    for version in [packets::Version::V3, packets::Version::V5] {
        let mut data = data;
        while let Ok(packets::Split::Packet { kind, flags, body, len }) =
            packets::split(version, data)
        {
            assert!(len >= 2 && len <= data.len());
            data = &data[len..];
            mqtt_packet(version, kind, flags, body);
        }
    }
    if let Ok(properties) = packets::Properties::checked(data, packets::Place::Forwarded) {
        assert_eq!(packets::properties::encode(properties.iter()), data);
    }
}

fn mqtt_packet(version: packets::Version, kind: u8, flags: u8, body: &[u8]) -> Option<()> {
    use packets::{Ack, Connect, Disconnect, Publish, Subscribe, Unsubscribe, topic};
    fn whole(version: packets::Version, bytes: &[u8]) -> &[u8] {
        match packets::split(version, bytes) {
            Ok(packets::Split::Packet { body, len, .. }) if len == bytes.len() => body,
            other => panic!("{other:?}"),
        }
    }
    let mut bytes = Vec::new();
    match kind {
        // A password that is no text grows when it becomes one, up to the longest possible.
        packets::kind::CONNECT => {
            let connect = Connect::read(body, false).ok().filter(|_| body.len() < 20_000)?;
            assert_eq!(Connect::read(whole(version, &connect.encode()), false), Ok(connect));
        }
        packets::kind::PUBLISH => {
            let message = Publish::read(version, flags, body, false).ok()?;
            message.write(&mut bytes);
            assert_eq!(bytes.len(), message.size());
            assert_eq!(
                Publish::read(version, bytes[0] & 15, whole(version, &bytes), false),
                Ok(message)
            );
            packets::sparkplug::with_time(message.payload, 1);
            let subject = topic::to_subject(message.topic).ok()?;
            assert_eq!(topic::from_subject(&subject).as_deref(), Some(message.topic));
        }
        packets::kind::SUBSCRIBE => {
            let packet = Subscribe::read(version, body).ok()?;
            bytes = packet.encode(version);
            assert_eq!(Subscribe::read(version, whole(version, &bytes)).as_ref(), Ok(&packet));
            for filter in packet.filters {
                let pattern =
                    topic::split_share(filter.topic).and_then(|(_, rest)| topic::to_pattern(rest));
                assert!(
                    pattern.is_err()
                        || pattern.is_ok_and(|pattern| {
                            nats_server::wire::subject::is_valid_subject(pattern.as_bytes())
                        })
                );
            }
        }
        packets::kind::UNSUBSCRIBE => {
            let packet = Unsubscribe::read(version, body).ok()?;
            bytes = packet.encode(version);
            assert_eq!(Unsubscribe::read(version, whole(version, &bytes)), Ok(packet));
        }
        packets::kind::PUBACK..=packets::kind::PUBCOMP => {
            let ack = Ack::read(kind, body).ok()?;
            ack.write(version, &mut bytes);
            assert_eq!(Ack::read(kind, whole(version, &bytes)), Ok(ack));
        }
        _ => drop(Disconnect::read(body)),
    }
    Some(())
}
