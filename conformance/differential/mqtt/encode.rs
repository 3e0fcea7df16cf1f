//! Turns the words of a step into a packet. Nothing is checked, so that scripts can break rules.
//!
//! A word is text, a flag such as `retain`, or `name=value`, where the name may be that of a
//! property. In text, `%20` is a byte, and `-` alone is the empty string.

/// How the value of a property is written.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A number of so many bytes.
    Number(usize),
    Variable,
    Text,
    /// Two texts; `name:value` in scripts.
    Pair,
}

pub(super) const PROPERTIES: [(u8, &str, Form); 27] = [
    (0x01, "format", Form::Number(1)),
    (0x02, "expiry", Form::Number(4)),
    (0x03, "content-type", Form::Text),
    (0x08, "response-topic", Form::Text),
    (0x09, "correlation", Form::Text),
    (0x0b, "subscription-id", Form::Variable),
    (0x11, "session-expiry", Form::Number(4)),
    (0x12, "assigned-id", Form::Text),
    (0x13, "server-keep-alive", Form::Number(2)),
    (0x15, "auth-method", Form::Text),
    (0x16, "auth-data", Form::Text),
    (0x17, "request-problem-info", Form::Number(1)),
    (0x18, "delay", Form::Number(4)),
    (0x19, "request-response-info", Form::Number(1)),
    (0x1a, "response-info", Form::Text),
    (0x1c, "server-reference", Form::Text),
    (0x1f, "reason-string", Form::Text),
    (0x21, "receive-max", Form::Number(2)),
    (0x22, "alias-max", Form::Number(2)),
    (0x23, "alias", Form::Number(2)),
    (0x24, "qos-max", Form::Number(1)),
    (0x25, "has-retain", Form::Number(1)),
    (0x26, "user", Form::Pair),
    (0x27, "packet-max", Form::Number(4)),
    (0x28, "has-wildcards", Form::Number(1)),
    (0x29, "has-subscription-ids", Form::Number(1)),
    (0x2a, "has-shared", Form::Number(1)),
];

fn hex(word: &str) -> u8 {
    u8::from_str_radix(word, 16).unwrap_or_else(|_| panic!("{word:?} is no byte"))
}

fn number(word: &str) -> u32 {
    word.parse().unwrap_or_else(|_| panic!("{word:?} is no number"))
}

fn bytes(word: &str) -> Vec<u8> {
    let mut parts = word.split('%').filter(|_| word != "-");
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        bytes.push(hex(&part[..2]));
        bytes.extend(&part.as_bytes()[2..]);
    }
    bytes
}

/// Text behind its length.
fn text(word: &str) -> Vec<u8> {
    let bytes = bytes(word);
    [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat()
}

fn variable(mut value: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value > 127 {
        bytes.push(value as u8 | 128);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

fn sized(body: Vec<u8>) -> Vec<u8> {
    [variable(body.len()), body].concat()
}

fn packet(first: u8, body: Vec<u8>) -> Vec<u8> {
    [vec![first], sized(body)].concat()
}

fn value<'a>(words: &[&'a str], name: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn flag(words: &[&str], name: &str) -> u8 {
    words.contains(&name).into()
}

fn small(words: &[&str], name: &str) -> u8 {
    value(words, name).map_or(0, number) as u8
}

pub(super) fn qos(words: &[&str]) -> u8 {
    small(words, "qos")
}

fn identifier(words: &[&str]) -> Vec<u8> {
    (value(words, "id").map_or(1, number) as u16).to_be_bytes().into()
}

fn property(word: &str) -> Option<Vec<u8>> {
    let (name, value) = word.split_once('=')?;
    let (id, _, form) = PROPERTIES.iter().find(|(_, known, _)| *known == name)?;
    let value = match form {
        Form::Number(len) => number(value).to_be_bytes()[4 - len..].to_vec(),
        Form::Variable => variable(number(value) as usize),
        Form::Text => text(value),
        Form::Pair => value.splitn(2, ':').flat_map(text).collect(),
    };
    Some([vec![*id], value].concat())
}

fn properties(words: &[&str]) -> Vec<u8> {
    sized(words.iter().filter_map(|word| property(word)).flatten().collect())
}

/// `[client=ID] [resume] [keep-alive=N] [name=USER] [password=TEXT] [will TOPIC PAYLOAD [qos=N] [retain]]`
pub(super) fn connect(client: &str, words: &[&str]) -> Vec<u8> {
    let (words, will) =
        words.split_at(words.iter().position(|word| *word == "will").unwrap_or(words.len()));
    let mut flags = (1 - flag(words, "resume")) << 1;
    let mut rest = text(value(words, "client").unwrap_or(client));
    if let [_, topic, payload, more @ ..] = will {
        flags |= 4 | qos(more) << 3 | flag(more, "retain") << 5;
        rest.extend([properties(more), text(topic), text(payload)].concat());
    }
    for (name, bit) in [("name", 0x80), ("password", 0x40)] {
        if let Some(value) = value(words, name) {
            flags |= bit;
            rest.extend(text(value));
        }
    }
    let head = vec![5, flags, 0, small(words, "keep-alive")];
    packet(0x10, [text("MQTT"), head, properties(words), rest].concat())
}

/// `TOPIC PAYLOAD [qos=N] [id=N] [retain] [dup] [times=N]`; `times` repeats the payload.
pub(super) fn publish(topic: &str, payload: &str, words: &[&str]) -> Vec<u8> {
    let first = 0x30 | flag(words, "dup") << 3 | qos(words) << 1 | flag(words, "retain");
    let id = if qos(words) > 0 { identifier(words) } else { Vec::new() };
    let payload = bytes(payload).repeat(value(words, "times").map_or(1, number) as usize);
    packet(first, [text(topic), id, properties(words), payload].concat())
}

/// `FILTER [qos=N] [no-local] [as-published] [retained=N]`, and more of them behind `,`.
pub(super) fn subscribe(words: &[&str]) -> Vec<u8> {
    let mut body = [identifier(words), properties(words)].concat();
    for entry in words.split(|word| *word == ",") {
        let flags = flag(entry, "no-local") << 2 | flag(entry, "as-published") << 3;
        body.extend(text(entry[0]));
        body.push(qos(entry) | flags | small(entry, "retained") << 4);
    }
    packet(0x82, body)
}

/// `FILTER`, and more of them behind `,`.
pub(super) fn unsubscribe(words: &[&str]) -> Vec<u8> {
    let filters = words.split(|word| *word == ",").flat_map(|entry| text(entry[0])).collect();
    packet(0xa2, [identifier(words), properties(words), filters].concat())
}

/// An ack or a DISCONNECT: `[reason=HEX]`. Without words, it has its shortest form.
pub(super) fn with_reason(first: u8, identifier: &[u8], words: &[&str]) -> Vec<u8> {
    let mut body = identifier.to_vec();
    if !words.is_empty() {
        body.push(value(words, "reason").map_or(0, hex));
        body.extend(properties(words));
    }
    packet(first, body)
}

/// Bytes in hex. `'text` has its length before it, and `*` is the length of all that follows.
pub(super) fn raw(words: &[&str]) -> Vec<u8> {
    match words {
        [] => Vec::new(),
        ["*", rest @ ..] => sized(raw(rest)),
        [word, rest @ ..] => {
            [word.strip_prefix('\'').map_or_else(|| vec![hex(word)], text), raw(rest)].concat()
        }
    }
}
