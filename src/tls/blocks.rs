//! A lenient PEM parser. It accepts header lines, text between blocks, and
//! missing line breaks, which environment variables and folded YAML lose.

use data_encoding::{BASE64, Encoding};
use std::sync::LazyLock;

/// Whether a text can be the label of a block. Any other text may be a key, so errors must not
/// repeat it.
fn is_label(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b' ')
}

/// One block.
#[derive(Debug)]
pub(super) struct Block {
    /// Its label.
    pub(super) label: String,
    /// Whether reading it needs a passphrase.
    pub(super) encrypted: bool,
    /// Its content.
    pub(super) der: Vec<u8>,
}

impl Block {
    pub(super) fn is_certificate(&self) -> bool {
        self.label == "CERTIFICATE"
    }

    pub(super) fn is_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }
}

/// Returns all complete blocks.
pub(super) fn blocks(file: &[u8]) -> Vec<Block> {
    let text = String::from_utf8_lossy(file);
    let mut blocks = Vec::new();
    let mut rest = &*text;
    while let Some((_, begun)) = rest.split_once("-----BEGIN ") {
        rest = begun;
        let Some((label, body)) = begun.split_once("-----") else { continue };
        // Skip a block that has no END line before the next BEGIN.
        let Some((body, after)) = body.split_once(&format!("-----END {label}-----")) else {
            continue;
        };
        if !is_label(label) || body.contains("-----BEGIN ") {
            continue;
        }
        if let Some(block) = block(label, body) {
            blocks.push(block);
        }
        rest = after;
    }
    blocks
}

fn block(label: &str, body: &str) -> Option<Block> {
    static WITH_BREAKS: LazyLock<Option<Encoding>> = LazyLock::new(|| {
        let mut specification = BASE64.specification();
        specification.check_trailing_bits = false;
        specification.ignore = " \t\r\n".to_owned();
        specification.encoding().ok()
    });
    let lines = body.trim_start().lines();
    let headers = lines.clone().take_while(|line| line.contains(':')).count();
    let encrypted = label.starts_with("ENCRYPTED ") || body.contains("4,ENCRYPTED");
    // Some ways of setting environment variables replace line breaks by `\n`.
    let content = lines.skip(headers).collect::<String>().replace("\\n", "");
    let der = WITH_BREAKS.as_ref()?.decode(content.as_bytes()).ok();
    let der = if encrypted { der.unwrap_or_default() } else { der? };
    Some(Block { label: label.to_owned(), encrypted, der })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(file: &str) -> Vec<String> {
        let blocks = blocks(file.as_bytes());
        blocks.into_iter().map(|b| format!("{} {:?}", b.label, b.der)).collect()
    }

    #[test]
    fn blocks_as_people_have_them() {
        let one = "-----BEGIN A-----\nAQID\nBAU=\n-----END A-----\n";
        for file in [
            one.to_owned(),
            format!("\u{feff}{one}"),
            one.replace('\n', "\r\n"),
            one.replace('\n', " "),
            one.replace('\n', ""),
            one.replace('\n', "\\n"),
            one.replacen("\n", "\nName: value\nMore: b\n\n", 1),
            format!("subject=/CN=x\n-----BEGIN B-----\nAAAA\n{one}"),
            format!("-----BEGIN A-----\nAAAA\n{one}"),
        ] {
            assert_eq!(labels(&file), ["A [1, 2, 3, 4, 5]"], "{file:?}");
        }
        assert_eq!(labels(&format!("{one}text\n{one}")).len(), 2);
        for none in ["", "-----BEGIN", "-----BEGIN A-----", "-----BEGIN A-----*-----END A-----"] {
            assert_eq!(labels(none), [""; 0], "{none:?}");
        }
        let key = format!("-----BEGIN {0}-----AAAA-----END {0}-----", "k".repeat(200));
        assert_eq!(labels(&key), [""; 0]);
    }
}
