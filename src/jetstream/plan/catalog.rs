//! The configurations of an account's streams: by name, by subject, and by what they mirror.
//!
//! The stem of a subject is its tokens before the first wildcard. Two subjects can only overlap if
//! the stem of one begins with that of the other.

use crate::base::sorted::{SortedMap, SortedSet};
use crate::model::StreamConfig;
use crate::wire::subject::{FULL_WILDCARD, SEPARATOR, WILDCARD, tokens};
use std::sync::Arc;

/// Clients choose the subjects, so the index takes only this many of a stream. One with more has the
/// empty stem, which every search finds.
const STEMS_MAX: usize = 32;
/// A longer stem is cut.
const STEM_LEN_MAX: usize = 128;

/// Keys, each with the name of a stream.
type Index = SortedSet<(Arc<[u8]>, Arc<str>)>;

/// The configurations of an account's streams.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    by_name: SortedMap<Arc<str>, Arc<StreamConfig>>,
    by_stem: Index,
    by_origin: Index,
    /// The streams that are being created. Checks count them, and lists leave them out.
    pending: SortedSet<Arc<str>>,
}

impl Catalog {
    /// Adds a stream, in the place of any other of its name.
    pub fn insert(&mut self, config: Arc<StreamConfig>) {
        self.remove(&config.name);
        let name = Arc::<str>::from(config.name.as_str());
        self.by_stem.extend(stems(&config.subjects).into_iter().map(|stem| (stem, name.clone())));
        self.by_origin.extend(origin(&config).map(|origin| (origin, name.clone())));
        self.by_name.insert(name, config);
    }

    /// Adds a stream that is being created, until it is inserted or removed.
    pub fn insert_pending(&mut self, config: Arc<StreamConfig>) {
        let name = config.name.as_str().into();
        self.insert(config);
        self.pending.insert(name);
    }

    /// Whether the stream of that name is being created.
    pub fn is_pending(&self, name: &str) -> bool {
        self.pending.contains(name)
    }

    /// Removes a stream, if it is there.
    pub fn remove(&mut self, name: &str) {
        let Some((name, config)) = self.by_name.remove_entry(name) else { return };
        self.pending.remove(&name);
        for stem in stems(&config.subjects) {
            self.by_stem.remove(&(stem, name.clone()));
        }
        if let Some(origin) = origin(&config) {
            self.by_origin.remove(&(origin, name));
        }
    }

    /// The stream of that name.
    pub fn get(&self, name: &str) -> Option<&Arc<StreamConfig>> {
        self.by_name.get(name)
    }

    /// All streams, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<StreamConfig>> {
        self.by_name.values()
    }

    /// The streams that may overlap one of these subjects, by name.
    pub fn candidates<'a>(
        &'a self,
        subjects: &[String],
    ) -> impl Iterator<Item = &'a Arc<StreamConfig>> + use<'a> {
        let mut names = SortedSet::new();
        for stem in stems(subjects) {
            let longer =
                from(&self.by_stem, &stem).take_while(|(other, _)| other.starts_with(&stem));
            names.extend(longer.map(|(_, name)| &**name));
            for len in (0..stem.len()).filter(|len| *len == 0 || stem[len - 1] == SEPARATOR) {
                names.extend(with_key(&self.by_stem, &stem[..len]));
            }
        }
        names.into_iter().filter_map(|name| self.get(name))
    }

    /// The sorted names of the mirrors whose origin has this name.
    pub fn mirrors_of(&self, origin: &str) -> impl Iterator<Item = &str> {
        with_key(&self.by_origin, origin.as_bytes())
    }
}

impl FromIterator<Arc<StreamConfig>> for Catalog {
    fn from_iter<I: IntoIterator<Item = Arc<StreamConfig>>>(configs: I) -> Self {
        let mut catalog = Self::default();
        configs.into_iter().for_each(|config| catalog.insert(config));
        catalog
    }
}

fn from<'a>(index: &'a Index, key: &[u8]) -> impl Iterator<Item = &'a (Arc<[u8]>, Arc<str>)> {
    index.range((Arc::from(key), Arc::default())..)
}

fn with_key<'a>(index: &'a Index, key: &[u8]) -> impl Iterator<Item = &'a str> {
    from(index, key).take_while(move |(other, _)| **other == *key).map(|(_, name)| &**name)
}

fn origin(config: &StreamConfig) -> Option<Arc<[u8]>> {
    config.mirror.as_ref().map(|mirror| mirror.name.as_bytes().into())
}

fn stems(subjects: &[String]) -> SortedSet<Arc<[u8]>> {
    if subjects.len() > STEMS_MAX {
        return [Arc::default()].into();
    }
    subjects.iter().map(|subject| stem(subject.as_bytes())).collect()
}

/// Each of its tokens ends with a separator, so that the stem of `a1` does not begin that of `a10`.
fn stem(subject: &[u8]) -> Arc<[u8]> {
    // Comparisons take some tokens for wildcards that only begin like one.
    let literal =
        tokens(subject).take_while(|token| !matches!(token, [WILDCARD | FULL_WILDCARD, ..]));
    literal.flat_map(|token| token.iter().copied().chain([SEPARATOR])).take(STEM_LEN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::model::StreamSource;
    use crate::wire::subject::collide;

    fn subjects(rng: &mut Rng) -> Vec<String> {
        let long = "a".repeat(STEM_LEN_MAX - 2);
        let tokens = ["a", "ab", "b", "*", "*a", ">", ">a", "", &long];
        let count = [0, 1, 1, 1, 2, STEMS_MAX + 1][rng.below(6) as usize];
        let subject = |_| {
            let picked = (0..=rng.below(3)).map(|_| tokens[rng.below(9) as usize]);
            picked.collect::<Vec<_>>().join(".")
        };
        (0..count).map(subject).collect()
    }

    #[test]
    fn finds_what_comparing_all_finds() {
        let (mut catalog, mut rng) = (Catalog::default(), Rng::from_seed(1));
        for _ in 0..2000 {
            let [name, origin, gone] = [(); 3].map(|()| rng.below(12).to_string());
            let mirror = Some(StreamSource { name: origin.clone(), ..Default::default() });
            let (subjects, asked) = (subjects(&mut rng), subjects(&mut rng));
            catalog.insert(Arc::new(StreamConfig { name, subjects, mirror, ..Default::default() }));
            catalog.remove(&gone);
            assert_eq!(catalog, catalog.iter().cloned().collect());
            let is_asked =
                |own: &String| asked.iter().any(|it| collide(own.as_bytes(), it.as_bytes()));
            let overlaps = |one: &&Arc<StreamConfig>| one.subjects.iter().any(is_asked);
            assert!(
                catalog.candidates(&asked).filter(overlaps).eq(catalog.iter().filter(overlaps))
            );
            let mirrors = catalog.iter().filter(|one| one.mirror.as_ref().unwrap().name == origin);
            assert!(catalog.mirrors_of(&origin).eq(mirrors.map(|one| &one.name)));
        }
    }

    #[test]
    fn streams_with_other_stems_are_no_candidates() {
        let stream = |n: u32| {
            let (name, subjects) = (n.to_string(), vec![format!("$KV.{n}.>")]);
            Arc::new(StreamConfig { name, subjects, ..Default::default() })
        };
        let catalog: Catalog = (0..1000).map(stream).collect();
        for subject in ["$KV.1", "$KV.1.key", "$KV.1.*"] {
            assert_eq!(catalog.candidates(&[subject.to_owned()]).count(), 1);
        }
    }
}
