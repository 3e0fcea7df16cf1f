//! What a server refuses by its options and their files alone. A start and `-t` both run
//! [`prepare`] and [`check_services`]; a new rule belongs into one of them, and a warning into
//! `config::cautions`. Nothing here creates, binds or dials.

use super::accounts::{self, CompiledAccounts};
use super::start::{self, ListenersTls};
use super::{JetStreamError, StartError, StoreDirError, jetstream, listeners, ocsp, store_dir};
use crate::auth::claims;
use crate::auth::permissions::CheckerIds;
use crate::base::Env;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::config::diff::not_supported;
use crate::config::operator::Resolver;
use crate::config::options::Options;
use crate::conn::Settings;
use crate::logging::{LogError, Target, syslog};
use crate::operator::AccountError;
use crate::operator::resolver::FetchError;
use crate::operator::resolver::directory::StoreError;
use crate::tls::TlsError;
use crate::web;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

/// Options that fit together, in the forms that a server runs on.
pub(super) struct Prepared {
    pub(super) settings: Settings,
    pub(super) accounts: CompiledAccounts,
    pub(super) tls_warnings: Vec<String>,
}

/// `-t`: fails where a start would, and returns the warnings that it would log.
pub(super) fn check(env: &Env, options: Options) -> Result<Vec<String>, StartError> {
    let load_tls = match options.without_certs {
        true => |_: &Env, _: &Options| Ok(ListenersTls::default()),
        false => start::load_tls,
    };
    let options = prepare(env, options, &CheckerIds::default(), load_tls)?.settings.options;
    check_services(&options)?;
    // A start finds out the rest by doing it.
    if let Target::RemoteSyslog(url) = start::log_options(&options).target {
        syslog::collector(&url)?;
    }
    foresee_resolver(env, &options)?;
    foresee_system_account(env, &options)?;
    jetstream::foresee_accounts(env, &options)?;
    if !options.without_certs {
        foresee_files(env, &options)?;
        ocsp::foresee_staples(env, &options)?;
    }
    Ok([options.cautions(), options.guard_warnings()].concat())
}

/// Completes the options, loads their certificates, and compiles users and accounts.
pub(super) fn prepare(
    env: &Env,
    mut options: Options,
    ids: &CheckerIds,
    load_tls: fn(&Env, &Options) -> Result<ListenersTls, TlsError>,
) -> Result<Prepared, StartError> {
    options.fill_defaults();
    options.validate()?;
    refuse_unsupported(&options)?;
    check_system_account(&options)?;
    options.admit_guests(|| start::guest_name(env));
    let tls = load_tls(env, &options)?;
    let tls_warnings = tls.warnings();
    let settings = start::settings(env, Arc::new(options), tls, ids, 1)?;
    let accounts = accounts::compile(&settings.options)?;
    ocsp::check_peers(&settings.options)?;
    Ok(Prepared { settings, accounts, tls_warnings })
}

/// Checks the listeners and JetStream. A start does so after its first log lines, before it opens any.
pub(super) fn check_services(options: &Options) -> Result<(), StartError> {
    listeners::check(options)?;
    Ok(jetstream::check(options)?)
}

fn refuse_unsupported(options: &Options) -> Result<(), StartError> {
    let unsupported = options.unsupported();
    if unsupported.is_empty() {
        return Ok(());
    }
    let texts: Vec<String> = unsupported.iter().map(not_supported).collect();
    Err(StartError::Unsupported(texts.join("\n")))
}

/// Checks that the configured system account exists, even if the system account is turned off.
fn check_system_account(options: &Options) -> Result<(), StartError> {
    let name = options.system_account.as_str();
    let configured = options.accounts.iter().any(|account| account.name == name);
    let by_jwt = options.operator.is_on();
    match by_jwt || name.is_empty() || name == GLOBAL_ACCOUNT || configured {
        true => Ok(()),
        false => Err(StartError::SystemAccount),
    }
}

/// Checks that the resolver's URL can be asked, or that its folder can be made.
fn foresee_resolver(env: &Env, options: &Options) -> Result<(), FetchError> {
    match options.operator.resolver.as_ref().filter(|_| options.operator.is_on()) {
        Some(Resolver::Url(url)) => web::check(&web::Request::get(url))
            .map_err(|e| FetchError::Web { url: url.without_secrets(), problem: e.to_string() }),
        Some(Resolver::Dir(wanted)) if !may_be_folder(env, Path::new(&wanted.dir)) => {
            let (path, problem) = (wanted.dir.clone(), "not a directory".to_owned());
            Err(StoreError::Disk { operation: "mkdir", path, problem }.into())
        }
        _ => Ok(()),
    }
}

/// Checks the system account's JWT, if it can only come from the configuration.
fn foresee_system_account(env: &Env, options: &Options) -> Result<(), StartError> {
    let (operator, name) = (&options.operator, &options.system_account);
    let jwt = match &operator.resolver {
        _ if !operator.is_on() || name.is_empty() => return Ok(()),
        Some(Resolver::Url(_) | Resolver::Dir(_)) => return Ok(()),
        Some(Resolver::Memory) => operator.resolver_preloads.get(name).ok_or(FetchError::Missing),
        None => Err(FetchError::NoResolver),
    };
    let jwt = jwt.map_err(AccountError::from)?;
    let claims = claims::decode::<claims::Account>(jwt).map_err(AccountError::from)?;
    let is_trusted = operator.keys().contains(&claims.issuer) && claims.subject == *name;
    if !is_trusted || claims.validate(env.clock().wall_ns() / 1_000_000_000).void_now() {
        return Err(AccountError::Validation.into());
    }
    match options.jetstream.enabled && crate::operator::jetstream(&claims.body).is_some() {
        true => Err(JetStreamError::SystemAccount.into()),
        false => Ok(()),
    }
}

/// Checks the places that a start writes to. Permissions do not count, since the server may run as
/// another user.
fn foresee_files(env: &Env, options: &Options) -> Result<(), StartError> {
    if let Target::File { path, .. } = start::log_options(options).target {
        may_be_file(env, &path).map_err(|source| LogError::Open { path, source })?;
    }
    if !options.pid_file.is_empty() {
        may_be_file(env, Path::new(&options.pid_file))
            .map_err(|source| StartError::PidFile { path: options.pid_file.clone(), source })?;
    }
    let store = store_dir::locate(env, &options.store_dir);
    match options.jetstream.enabled && !may_be_folder(env, &store) {
        true => Err(JetStreamError::from(StoreDirError::NoDirectory).into()),
        false => Ok(()),
    }
}

/// Whether no file is where `path`, or a folder above it, belongs.
fn may_be_folder(env: &Env, path: &Path) -> bool {
    path.ancestors().find_map(|path| env.fs().metadata(path).ok()).is_none_or(|found| found.is_dir)
}

/// Fails if `path` is a folder, or is not in one.
fn may_be_file(env: &Env, path: &Path) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    match (env.fs().metadata(path), folder) {
        (Ok(found), _) if found.is_dir => Err(ErrorKind::IsADirectory.into()),
        (Err(e), _) if e.kind() == ErrorKind::NotADirectory => Err(e),
        (Err(e), Some(folder)) if e.kind() == ErrorKind::NotFound => {
            env.fs().metadata(folder).map(drop)
        }
        _ => Ok(()),
    }
}
