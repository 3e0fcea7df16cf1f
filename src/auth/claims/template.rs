//! Templates in the permissions of scoped signing keys: `{{name()}}` becomes the user's name.
//!
//! A user may have several tags with the same name. An entry with such a tag stands for several
//! subjects.

use super::user::{Limits, Subjects, User};
use super::{Account, Claims};
use crate::wire::subject::is_valid_subject;

/// Most subjects that a list may have after templates are replaced.
const EXPANSIONS_MAX: usize = 4096;

/// Why permissions cannot be made from a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The function is not known.
    #[error("template operation in {entry:?}: {function:?} is not defined")]
    Function {
        /// The entry.
        entry: String,
        /// The function.
        function: String,
    },
    /// The user has no such tag, and ignoring the entry would allow more.
    #[error("generated invalid subject {entry:?}: {tag:?} is not defined")]
    Tag {
        /// The entry.
        entry: String,
        /// The tag.
        tag: String,
    },
    /// The expansion is not a valid subject, and dropping the entry would allow more.
    #[error("generated invalid subject")]
    Subject,
    /// The tags expand to too many subjects.
    #[error("template expansion exceeds limit: {EXPANSIONS_MAX}")]
    TooMany,
}

/// Expands the `template` of a scoped signing key of `account` into the limits of `user`.
///
/// # Errors
/// If the template does not fit the user.
pub fn apply(
    template: &Limits,
    user: &Claims<User>,
    account: &Claims<Account>,
) -> Result<Limits, TemplateError> {
    let mut limits = template.clone();
    let values = Values { user, account };
    for subjects in [&mut limits.subscribe, &mut limits.publish] {
        values.fill(subjects)?;
    }
    Ok(limits)
}

struct Values<'a> {
    user: &'a Claims<User>,
    account: &'a Claims<Account>,
}

impl Values<'_> {
    fn fill(&self, subjects: &mut Subjects) -> Result<(), TemplateError> {
        subjects.deny = self.expand(&subjects.deny, true)?;
        if let Some(allow) = subjects.allow.take_if(|allow| !allow.is_empty()) {
            let allow = self.expand(&allow, false)?;
            // An empty list would allow everything.
            if allow.is_empty() && !subjects.deny.iter().any(|denied| denied == ">") {
                subjects.deny.push(">".to_owned());
            }
            subjects.allow = Some(allow);
        }
        Ok(())
    }

    /// Replaces the templates in a list. Entries that become invalid are left out, unless the list
    /// is one of denials (`all_needed`).
    fn expand(&self, list: &[String], all_needed: bool) -> Result<Vec<String>, TemplateError> {
        if !list.iter().any(|entry| !functions(entry).is_empty()) {
            return Ok(list.to_vec());
        }
        let mut expanded = Vec::with_capacity(list.len());
        for entry in list {
            let mut made = vec![entry.clone()];
            for function in functions(entry) {
                let values = self.values(entry, function, all_needed)?;
                if made.len().saturating_mul(values.len()) + expanded.len() > EXPANSIONS_MAX {
                    return Err(TemplateError::TooMany);
                }
                let replace = |made: &String| {
                    values.iter().map(|value| made.replace(function, value)).collect::<Vec<_>>()
                };
                made = made.iter().flat_map(replace).collect();
            }
            for subject in made {
                match is_valid_subject(subject.as_bytes()) {
                    true => expanded.push(subject),
                    false if all_needed => return Err(TemplateError::Subject),
                    false => {}
                }
            }
        }
        Ok(expanded)
    }

    /// The values of `function`, which is written with its braces.
    fn values(
        &self,
        entry: &str,
        function: &str,
        all_needed: bool,
    ) -> Result<Vec<String>, TemplateError> {
        let name = function.trim_start_matches("{{").trim_end_matches("}}").trim();
        let argument = |start: &str| {
            let (head, rest) = name.split_at_checked(start.len())?;
            rest.strip_suffix(')').filter(|_| head.eq_ignore_ascii_case(start))
        };
        let value = match name.to_ascii_lowercase().as_str() {
            "name()" => &self.user.name,
            "subject()" => &self.user.subject,
            "account-name()" => &self.account.name,
            "account-subject()" => &self.user.body.issuer_account,
            _ => {
                let (tag, tags) = match (argument("tag("), argument("account-tag(")) {
                    (Some(tag), _) => (tag, &self.user.body.tags),
                    (None, Some(tag)) => (tag, &self.account.body.tags),
                    (None, None) => {
                        let (entry, function) = (entry.to_owned(), name.to_owned());
                        return Err(TemplateError::Function { entry, function });
                    }
                };
                let prefix = format!("{}:", tag.to_lowercase());
                let values = tags.iter().filter_map(|tag| tag.strip_prefix(&prefix));
                let values: Vec<String> = values.map(str::to_owned).collect();
                return match (values.is_empty(), all_needed) {
                    (true, true) => {
                        let (entry, tag) = (entry.to_owned(), tag.to_owned());
                        Err(TemplateError::Tag { entry, tag })
                    }
                    // A blank makes the subject invalid, so that the entry is left out.
                    (true, false) => Ok(vec![" ".to_owned()]),
                    (false, _) => Ok(values),
                };
            }
        };
        Ok(vec![value.clone()])
    }
}

/// The functions in an entry, with their braces.
fn functions(entry: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut rest = entry;
    while let Some(start) = rest.find("{{") {
        let inner = &rest[start + 2..];
        let len = inner.find('}').unwrap_or(inner.len());
        if len > 0 && inner[len..].starts_with("}}") {
            found.push(&rest[start..start + len + 4]);
            rest = &inner[len + 2..];
        } else {
            rest = inner;
        }
    }
    found
}
