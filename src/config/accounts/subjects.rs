//! How an import changes subjects.

use super::{Import, ImportKind};
use crate::base::Rng;
use crate::base::limits::MAX_TRANSFORMED_SUBJECT;
use crate::wire::subject;
use crate::wire::transform::{Transform, TransformError, tokenize, untokenize};

/// The subjects of an import in both accounts, with plain wildcards.
#[derive(Debug)]
pub struct ImportedSubjects {
    /// In the exporting account.
    pub there: String,
    /// In the importing account.
    pub here: String,
    /// Maps a subject in the direction of the message: to the importer for streams, to the exporter
    /// for services. `None` if the destination is literal or the same as the source.
    transform: Option<Transform>,
    /// Whether message traces continue into the account that imports the stream.
    pub allow_trace: bool,
}

impl Import {
    /// The subject in the importing account, with its placeholders.
    pub fn local_subject(&self) -> String {
        match &self.kind {
            ImportKind::Stream { prefix, .. } if !prefix.is_empty() => {
                let dot = if prefix.ends_with('.') { "" } else { "." };
                format!("{prefix}{dot}{}", self.subject)
            }
            _ if self.to.is_empty() => self.subject.clone(),
            _ => self.to.clone(),
        }
    }
}

impl ImportedSubjects {
    /// The subjects of `import`.
    ///
    /// # Errors
    /// When the wildcards of one do not fit those of the other.
    pub fn new(import: &Import) -> Result<Self, TransformError> {
        let (there, here) = (import.subject.clone(), import.local_subject());
        let allow_trace = matches!(import.kind, ImportKind::Stream { allow_trace: true, .. });
        if there == here || !subject::has_wildcard(there.as_bytes()) {
            return Ok(Self { there, here, transform: None, allow_trace });
        }
        let transform = match import.kind {
            ImportKind::Stream { .. } => Transform::new_strict(&there, &tokenize(&here))?,
            // The placeholders are in the importer's subject, but a transform takes them only in
            // its destination. So build the exporter-to-importer transform and reverse it.
            ImportKind::Service { .. } => {
                let back = Transform::new_strict(&there, &tokenize(&here))?;
                let way = back.as_ref().and_then(Transform::reverse);
                Some(way.ok_or(TransformError::BadSubject)?)
            }
        };
        let here = match (&import.kind, &transform) {
            (ImportKind::Stream { .. }, Some(it)) => {
                String::from_utf8_lossy(&it.results()).into_owned()
            }
            _ => untokenize(&here).0,
        };
        // The export was checked against `there` as it is written, so a `$1` in it is no wildcard.
        Ok(Self { there, here, transform, allow_trace })
    }

    /// Maps the exporter's subject `published` to the importer's; `None` if it is not imported.
    pub fn seen(&self, published: &[u8]) -> Option<Vec<u8>> {
        let imported = subject::matches(published, self.there.as_bytes());
        imported.then(|| self.take(published, &self.here))?
    }

    /// The exporter's subjects that a subscription to `pattern` in the importing account covers, if
    /// any.
    pub fn wanted(&self, pattern: &[u8]) -> Option<Vec<u8>> {
        let here = self.here.as_bytes();
        if !subject::collide(pattern, here) {
            return None;
        }
        // A queue group that is announced for more than it takes would draw messages from others.
        let narrow =
            subject::intersection(pattern, here).and_then(|common| match &self.transform {
                Some(transform) => Some(transform.sources_of(&common))
                    .filter(|it| it.len() <= MAX_TRANSFORMED_SUBJECT),
                None => (self.there == self.here).then_some(common),
            });
        Some(narrow.unwrap_or_else(|| self.there.clone().into_bytes()))
    }

    /// Maps the importer's request subject `asked` to the exporter's; `None` if that is too long,
    /// or has `>` for a last `*`. Services take it for a wildcard, which covers more than the export.
    pub fn target(&self, asked: &[u8]) -> Option<Vec<u8>> {
        let ends_in = |subject: &[u8], token: u8| match subject {
            [last] | [.., b'.', last] => *last == token,
            _ => false,
        };
        self.take(asked, &self.there)
            .filter(|to| !(ends_in(to, b'>') && ends_in(self.there.as_bytes(), b'*')))
    }

    fn take(&self, subject: &[u8], to: &str) -> Option<Vec<u8>> {
        match &self.transform {
            Some(transform) => whole(transform, subject),
            None if self.there == self.here => Some(subject.to_vec()),
            None => (to.len() <= MAX_TRANSFORMED_SUBJECT).then(|| to.as_bytes().to_vec()),
        }
    }
}

/// The transformed subject, unless it is too long. It may then lack its last tokens, and lie
/// outside the export.
fn whole(transform: &Transform, subject: &[u8]) -> Option<Vec<u8>> {
    // Strict transforms never use the RNG.
    let result = transform.apply(subject, &mut Rng::from_seed(0));
    (result.len() <= MAX_TRANSFORMED_SUBJECT).then_some(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_subscription_wants_whatever_it_would_see(
            to in r"((a|\$1a|\$0)\.)?(\$0?[123]\.){3,4}>", pattern in r"((a|b|\*|\*)\.){0,5}(a|\*|>|>)",
        ) {
            let kind = ImportKind::Stream { prefix: String::new(), allow_trace: false };
            let import = Import { account: "A".into(), subject: "a.*.*.*.>".into(), to, kind };
            let import = ImportedSubjects::new(&import).unwrap();
            let wanted = import.wanted(pattern.as_bytes()).unwrap_or_default();
            for bits in 0..16 {
                let published = [4, 3, 2, 1, 0].map(|bit| ["a", "b"][bits >> bit & 1]).join(".");
                let seen = import.seen(published.as_bytes()).unwrap();
                if subject::matches(&seen, pattern.as_bytes()) {
                    prop_assert!(subject::matches(published.as_bytes(), &wanted), "{published}");
                }
            }
        }
    }
}
