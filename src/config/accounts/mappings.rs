//! Subject mappings. Go: parseAccountMappings, Account.AddWeightedMappings.

use super::{MapDest, Mapping};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::conf::ValueKind;
use crate::config::go::{Plain, parse_int, quote};
use crate::config::read::{ConfigError, Cx, Item, entries};
use crate::config::schema;
use crate::wire::subject;
use crate::wire::transform::{Transform, validate_mapping};

impl Mapping {
    /// Checks a mapping from an account's claims, as [`parse`] does those of the configuration.
    ///
    /// # Errors
    /// Why the server cannot apply it.
    pub fn check(&self) -> Result<(), String> {
        let source = quote(&self.source);
        if !subject::is_valid_subject(self.source.as_bytes()) {
            return Err(format!("mapping {source}: invalid subject"));
        }
        let mut seen = SortedSet::new();
        for MapDest { subject, cluster, .. } in &self.dests {
            if !seen.insert((subject, cluster)) {
                return Err(format!("mapping {source}: duplicate entry for {}", quote(subject)));
            }
            Transform::new(&self.source, subject)
                .and_then(|transform| transform.as_ref().map_or(Ok(()), Transform::check_cost))
                .map_err(|e| format!("mapping {source} -> {}: {e}", quote(subject)))?;
        }
        Ok(())
    }
}

/// Reads a map from subjects to destinations.
pub(in crate::config) fn parse(item: Item<'_>, cx: &mut Cx<'_>) -> Vec<Mapping> {
    let mut mappings: Vec<Mapping> = Vec::new();
    let Some(map) = cx.check(item.map()) else { return mappings };
    for entry in entries(map) {
        let source = entry.name;
        if !subject::is_valid_subject(source.as_bytes()) {
            let message = format!("Subject {} is not a valid subject", quote(source));
            cx.error(item.error(message));
            continue;
        }
        let (dests, to) = match entry.kind() {
            ValueKind::String(text) => {
                let dest = MapDest { subject: text.clone(), weight: 100, cluster: String::new() };
                (vec![dest], format!(" to {}", quote(text)))
            }
            ValueKind::Array(_) => {
                let items = entry.elements().into_iter();
                (items.filter_map(|item| cx.check(dest(item))).collect(), String::new())
            }
            _ => match cx.check(dest(entry)) {
                Some(dest) => (vec![dest], String::new()),
                None => continue,
            },
        };
        if let Err(e) = check(source, &dests) {
            let source = quote(source);
            cx.error(entry.error(format!("Error adding mapping for {source}{to} : {e}")));
            continue;
        }
        mappings.retain(|m| m.source != source);
        mappings.push(Mapping { source: source.to_owned(), dests });
    }
    mappings
}

/// Reads one destination with its weight. Go: parseAccountMapDest.
fn dest(item: Item<'_>) -> Result<MapDest, ConfigError> {
    use schema::Mapping as Key;
    let map = item.map_or(|| "Expected an entry for the mapping destination".to_owned())?;
    let mut dest = MapDest::default();
    let mut weighted = false;
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Destination) => dest.subject = entry.reported_at(item).text()?,
            Some(Key::Weight) => {
                dest.weight = weight(entry)?;
                weighted = true;
            }
            Some(Key::Cluster) => dest.cluster = entry.reported_at(item).text()?,
            None => {
                let name = quote(entry.name);
                return Err(entry.error(format!("Unknown field {name} for mapping destination")));
            }
        }
    }
    if !weighted {
        let subject = quote(&dest.subject);
        return Err(item.error(format!("Missing weight for mapping destination {subject}")));
    }
    Ok(dest)
}

fn weight(item: Item<'_>) -> Result<u8, ConfigError> {
    let invalid = |what: &str| item.error(format!("Invalid weight {what} for mapping destination"));
    let weight = match item.kind() {
        ValueKind::Integer(weight) => *weight,
        ValueKind::String(text) => {
            let text = text.strip_suffix('%').unwrap_or(text);
            parse_int("Atoi", text).map_err(|_| invalid(&quote(text)))?
        }
        _ => {
            let value = Plain(item.value);
            return Err(item.error(format!("Unknown entry type for weight of {value}\n")));
        }
    };
    match u8::try_from(weight) {
        Ok(weight) if weight <= 100 => Ok(weight),
        _ => Err(invalid(&weight.to_string())),
    }
}

/// Rejects duplicate or invalid destinations, and weights above 100 in total per cluster.
fn check(source: &str, dests: &[MapDest]) -> Result<(), String> {
    let mut seen = SortedSet::new();
    let mut totals: SortedMap<&str, u32> = SortedMap::new();
    for dest in dests {
        if !seen.insert(&dest.subject) {
            return Err(format!("duplicate entry for {}", quote(&dest.subject)));
        }
        let total = totals.entry(&dest.cluster).or_default();
        *total += u32::from(dest.weight);
        if *total > 100 {
            return Err("total weight needs to be <= 100".to_owned());
        }
        // An unclosed `{{` would be taken as literal subject text instead of a mapping function.
        if dest.subject.matches("{{").count() != dest.subject.matches("}}").count() {
            return Err(format!("mapping function without its end in {}", quote(&dest.subject)));
        }
        validate_mapping(source, &dest.subject).map_err(|e| e.to_string())?;
    }
    Ok(())
}
