//! Checks that exports allow imports and that imports form no cycle. The same rules apply to
//! configured accounts and JWT accounts.

use super::{
    AccountOptions, Export, ExportKind, Import, ImportKind, ImportedSubjects, ServiceResponse,
};
use crate::base::sorted::SortedSet;
use crate::ds::covers::Covers;
use crate::wire::subject;
use crate::wire::transform::TransformError;
use hashbrown::{HashMap, HashSet};

/// Why an account may not import something. The texts are upstream's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// A subject is malformed.
    #[error("sublist: invalid subject")]
    InvalidSubject,
    /// No export allows the stream import.
    #[error("stream import not authorized")]
    StreamNotAuthorized,
    /// No export allows the service import.
    #[error("service import not authorized")]
    ServiceNotAuthorized,
    /// The account imports the same stream already.
    #[error("stream import already exists")]
    Duplicate,
    /// The exporter's and importer's subjects have incompatible wildcards.
    #[error(
        "failed to create mapping transform for {kind} import subject from {from:?} to {to:?}: \
         {source}"
    )]
    Transform {
        /// `stream` or `service`.
        kind: &'static str,
        /// The source subject.
        from: String,
        /// The destination subject.
        to: String,
        /// The cause.
        source: TransformError,
    },
    /// The import would form a cycle.
    #[error("import forms a cycle")]
    Cycle,
    /// The chain of accounts is too long to follow.
    #[error("search cycle depth exhausted")]
    TooDeep,
}

/// Longest chain of accounts to follow.
const DEPTH_MAX: usize = 1024;

/// The exports of an account, indexed by subject.
#[derive(Debug, Default)]
pub struct Exports {
    all: Vec<Export>,
    index: Covers,
}

impl Exports {
    /// Copies and indexes these exports. Those of one kind and subject become one.
    pub fn new(listed: &[Export]) -> Self {
        let (mut all, mut places) = (Vec::<Export>::new(), HashMap::new());
        for export in listed {
            let at = *places.entry((export.is_service(), &*export.subject)).or_insert(all.len());
            match all.get_mut(at) {
                Some(earlier) => earlier.merge(export),
                None => all.push(export.clone()),
            }
        }
        let index = Covers::new(all.iter().map(|export| &*export.subject));
        Self { all, index }
    }

    /// The service or stream export that covers `subject`, with its position: one of exactly that
    /// subject, else the first whose wildcards do.
    pub fn covering(&self, is_service: bool, subject: &str) -> Option<(usize, &Export)> {
        let candidates = self.index.candidates(subject);
        let of_kind = candidates.iter().map(|at| (*at, &self.all[*at]));
        let mut of_kind = of_kind.filter(|(_, export)| export.is_service() == is_service);
        let covers = |(_, export): &(usize, &Export)| {
            subject::subset_match(subject.as_bytes(), export.subject.as_bytes())
        };
        of_kind
            .clone()
            .find(|(_, export)| export.subject == subject)
            .or_else(|| of_kind.find(covers))
    }
}

impl std::ops::Deref for Exports {
    type Target = [Export];

    fn deref(&self) -> &[Export] {
        &self.all
    }
}

impl Export {
    /// Whether this is a service, not a stream.
    pub fn is_service(&self) -> bool {
        self.kind != ExportKind::Stream
    }

    /// Adds a later export of the same kind and subject, by upstream's rules. An export for
    /// everybody lifts no restriction of the other one, in either order.
    fn merge(&mut self, later: &Self) {
        if later.accounts.is_some() || later.account_token_position > 0 {
            self.account_token_position = later.account_token_position;
        }
        if let Some(more) = &later.accounts {
            self.accounts.get_or_insert_default().extend_from_slice(more);
        }
        let mut kind = later.kind.clone();
        if let ExportKind::Service { response, latency, allow_trace, .. } = &mut kind
            && let ExportKind::Service {
                response: was, latency: measured, allow_trace: traced, ..
            } = &mut self.kind
        {
            if *response == ServiceResponse::Singleton {
                *response = *was;
            }
            *latency = latency.take().or(measured.take());
            *allow_trace |= *traced;
        }
        self.kind = kind;
    }

    /// Whether the account `importer` may import `subject`, which the export covers.
    pub fn allows(&self, importer: &str, subject: &str) -> bool {
        if !subject::strict_subset_match(subject.as_bytes(), self.subject.as_bytes()) {
            return false;
        }
        let position = self.account_token_position as usize;
        if position > 0 {
            let own = subject::token_at(subject.as_bytes(), position) == importer.as_bytes();
            return own && subject != self.subject;
        }
        match self.accounts.as_deref() {
            None => true,
            Some(accounts) => accounts.iter().any(|account| account == importer),
        }
    }
}

/// An import that was approved, with plain wildcards in its subjects.
struct Approved<'a> {
    exporter: &'a str,
    is_stream: bool,
    /// The subjects in the exporting account.
    there: String,
    /// The subjects in the importing account.
    here: String,
}

/// The imports that were approved so far.
pub struct Approvals<'a> {
    exports: HashMap<&'a str, Exports>,
    /// Keyed by importing account.
    approved: HashMap<&'a str, Vec<Approved<'a>>>,
    /// The importer, exporter and subject of each stream import among them.
    streams: HashSet<[&'a str; 3]>,
}

impl<'a> Approvals<'a> {
    /// Creates a checker for imports between these accounts.
    pub fn new(accounts: &'a [AccountOptions]) -> Self {
        let exports = accounts.iter().map(|one| (&*one.name, Exports::new(&one.exports))).collect();
        Self { exports, approved: HashMap::new(), streams: HashSet::new() }
    }

    /// Approves an import of the account `importer`, and keeps it for the search for cycles.
    ///
    /// # Errors
    /// See [`ImportError`].
    pub fn approve(&mut self, importer: &'a str, import: &'a Import) -> Result<(), ImportError> {
        let is_stream = matches!(import.kind, ImportKind::Stream { .. });
        let export = self.export(&import.account, is_stream, &import.subject);
        let offered = export.is_some_and(|export| export.allows(importer, &import.subject));
        let valid = |subject: &str| subject::is_valid_subject(subject.as_bytes());
        if !is_stream && !(valid(&import.subject) && (import.to.is_empty() || valid(&import.to))) {
            return Err(ImportError::InvalidSubject);
        }
        match (offered && valid(&import.subject), is_stream) {
            (true, _) => {}
            (false, true) => return Err(ImportError::StreamNotAuthorized),
            (false, false) => return Err(ImportError::ServiceNotAuthorized),
        }
        let ImportedSubjects { here, there, .. } =
            ImportedSubjects::new(import).map_err(|source| {
                let (from, to) = match is_stream {
                    true => (import.subject.clone(), import.to.clone()),
                    false => (import.to.clone(), import.subject.clone()),
                };
                let kind = if is_stream { "stream" } else { "service" };
                ImportError::Transform { kind, from, to, source }
            })?;
        let mut visited = SortedSet::from([importer]);
        self.follow(&import.account, &here, is_stream, &mut visited)?;
        if is_stream {
            self.follow(&import.account, &there, true, &mut SortedSet::from([importer]))?;
            if !self.streams.insert([importer, &import.account, &import.subject]) {
                return Err(ImportError::Duplicate);
            }
        }
        let approved = Approved { exporter: &import.account, is_stream, there, here };
        self.approved.entry(importer).or_default().push(approved);
        Ok(())
    }

    fn export(&self, account: &str, is_stream: bool, subject: &str) -> Option<&Export> {
        self.exports.get(account)?.covering(!is_stream, subject).map(|(_, export)| export)
    }

    /// Follows `subject` from `account` through the imports approved so far. Go:
    /// `checkStreamImportsForCycles`, `checkServiceImportsForCycles`.
    fn follow(
        &self,
        account: &str,
        subject: &str,
        is_stream: bool,
        visited: &mut SortedSet<&'a str>,
    ) -> Result<(), ImportError> {
        if visited.len() >= DEPTH_MAX {
            return Err(ImportError::TooDeep);
        }
        if is_stream && self.export(account, true, subject).is_none() {
            return Ok(());
        }
        let Some((account, approved)) = self.approved.get_key_value(account) else { return Ok(()) };
        for import in approved.iter().filter(|import| import.is_stream == is_stream) {
            let next = if is_stream { &import.here } else { &import.there };
            if !subject::collide(subject.as_bytes(), next.as_bytes()) {
                continue;
            }
            if visited.contains(import.exporter) {
                return Err(ImportError::Cycle);
            }
            visited.insert(account);
            let narrower = subject::subset_match(import.here.as_bytes(), subject.as_bytes());
            let subject = if narrower { &import.here } else { subject };
            self.follow(import.exporter, subject, is_stream, visited)?;
        }
        Ok(())
    }
}
