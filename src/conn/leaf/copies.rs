//! Extends the permissions of a leaf connection to the subjects under which MQTT and dead letters pass
//! messages on.

use crate::auth::users::{Permissions, SubjectPermission};
use crate::wire::mqtt::topic::copies_of;
use crate::wire::subject::{LETTERS, collide, strict_subset_match};

/// Records and deliveries of any topic. Another server gets a delivery by its deliver subject.
const OF_ANY_TOPIC: [&str; 4] = ["$MQTT.qos2.in.>", "$MQTT.JSA.>", "$MQTT.sess.>", "$MQTT.sub.>"];

/// Denies the dead letters of denied subjects, in both directions.
pub(super) fn extend_for_letters(permissions: &mut Permissions) {
    let Permissions { publish, subscribe, .. } = permissions;
    for side in publish.iter_mut().chain(subscribe.as_mut()) {
        let letters = side.deny.iter().map(|denied| LETTERS.replace('>', denied.trim()));
        let letters: Vec<_> = letters.collect();
        side.deny.extend(letters);
    }
}

/// Allows and denies MQTT's copies as their topics. Servers that may manage MQTT's streams on the
/// other side get all of `$MQTT.`, which they could read and change through the API anyway. A hub
/// decides itself whether its leaf nodes may, so a connection that `is_solicited` assumes it.
pub(super) fn extend_for_mqtt(permissions: &mut Permissions, is_solicited: bool) {
    let Permissions { publish, subscribe, .. } = permissions;
    let is_named = |entry: &str| entry.starts_with("$JS.");
    let manages = is_solicited || passes_api(publish, |_| true) || passes_api(subscribe, is_named);
    // This side may keep its own sessions and messages behind the connection.
    let may_store = manages || passes_api(subscribe, |_| true);
    for side in publish.iter_mut().chain(subscribe.as_mut()) {
        match side.allow.as_mut().filter(|allowed| !allowed.is_empty()) {
            Some(allowed) if manages => allowed.push("$MQTT.>".to_owned()),
            Some(allowed) => allowed.extend(copies_of(allowed)),
            None => {}
        }
    }
    if let Some(side) = subscribe.as_mut().filter(|side| !may_store && !side.deny.is_empty()) {
        side.deny.extend(copies_of(&side.deny));
        side.deny.extend(OF_ANY_TOPIC.map(str::to_owned));
    }
}

/// Whether requests about MQTT's streams, of any domain, pass in this direction by an entry that
/// `counts`.
fn passes_api(side: &Option<SubjectPermission>, counts: fn(&str) -> bool) -> bool {
    const ASKED: [&[u8]; 2] =
        [b"$JS.API.STREAM.INFO.$MQTT_sess", b"$JS.*.API.STREAM.INFO.$MQTT_sess"];
    let Some(side) = side else { return counts(">") };
    ASKED.iter().any(|asked| {
        let allows = |entry: &String| counts(entry) && collide(entry.as_bytes(), asked);
        side.allow.as_ref().map_or(counts(">"), |allow| allow.iter().any(allows))
            && !side.deny.iter().any(|entry| strict_subset_match(asked, entry.as_bytes()))
    })
}
