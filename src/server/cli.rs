//! The command line program.

use super::{Server, StartError};
use crate::base::Env;
use crate::base::limits::{COMPATIBLE_VERSION, IMPLEMENTATION};
use crate::base::signals::Signals;
use crate::config::flags::{Command, parse_args, tls_usage, usage, would_not_start};
use crate::config::options::Options;
use crate::logging::Logger;
use std::process::ExitCode;

/// Runs the program with `args` (without the program's name) and returns its exit code.
pub fn run(args: &[String]) -> ExitCode {
    run_in(Env::os(), args)
}

/// As [`run`], on the given machine.
pub fn run_in(env: Env, args: &[String]) -> ExitCode {
    if let Some((verb, rest)) = args.split_first()
        && verb == "store"
    {
        let mut out = std::io::BufWriter::new(std::io::stdout());
        let mut input = std::io::stdin().lock();
        return ExitCode::from(super::store_cli::run(&env, rest, &mut input, &mut out));
    }
    if let Some((verb, rest)) = args.split_first()
        && verb == "backup"
    {
        let command = Box::pin(super::backup_cli::run(&env, rest));
        let status = crate::base::tasks::runtime(&env).map(|runtime| runtime.block_on(command));
        return status.map_or_else(|e| fail(&env, &e), ExitCode::from);
    }
    if let Some((verb, rest)) = args.split_first()
        && verb == "healthz"
    {
        return print_answer(&env, super::health::run(&env, rest));
    }
    if let Some((verb, rest)) = args.split_first()
        && verb == "migration-check"
    {
        return print_answer(&env, Box::pin(super::migration_check::run(&env, rest)));
    }
    if let Some((verb, rest)) = args.split_first()
        && verb == "token"
    {
        return print_answer(&env, super::token_cli::run(&env, rest, std::io::stdin()));
    }
    if let Some((verb, rest)) = args.split_first()
        && verb == "grants"
    {
        let printed = super::grants_cli::run(rest).map(|text| env.print(&text));
        return printed.map_or_else(|problem| fail(&env, &problem), |()| ExitCode::SUCCESS);
    }
    match parse_args(&env, args) {
        Err(e) => {
            env.print_error(&e.stderr);
            env.print(&e.stdout);
            ExitCode::from(e.code)
        }
        Ok(Command::PrintVersion) => {
            env.print(&format!("nats-server: v{COMPATIBLE_VERSION}\n{IMPLEMENTATION}\n"));
            ExitCode::SUCCESS
        }
        Ok(Command::PrintHelp) => {
            env.print(&usage());
            ExitCode::SUCCESS
        }
        Ok(Command::PrintTlsHelp) => {
            env.print(&tls_usage());
            ExitCode::SUCCESS
        }
        Ok(Command::CheckConfig(options)) => check_config(&env, *options),
        Ok(Command::Signal(request)) => match super::signals::send(&env, &request) {
            Ok(()) => ExitCode::SUCCESS,
            Err(e) => fail(&env, &e),
        },
        Ok(Command::Run { options, warnings }) => {
            for warning in warnings {
                env.print_error(&format!("{warning}\n"));
            }
            serve(&env.with_arguments(args), *options)
        }
    }
}

fn fail(env: &Env, problem: &dyn std::fmt::Display) -> ExitCode {
    env.print_error(&format!("nats-server: {problem}\n"));
    ExitCode::FAILURE
}

fn check_config(env: &Env, options: Options) -> ExitCode {
    let (file, digest) = (options.config_file.clone(), options.config_digest.clone());
    let cautions = match super::check::check(env, options) {
        Ok(cautions) => cautions.join("; "),
        Err(e) => return fail(env, &would_not_start(&file, &e)),
    };
    let but = if cautions.is_empty() { "" } else { ", but " };
    let valid = format!("configuration file {file} is valid ({digest})");
    env.print_error(&format!("nats-server: {valid}{but}{cautions}\n"));
    ExitCode::SUCCESS
}

/// Runs a command that asks another server.
fn print_answer(env: &Env, command: impl Future<Output = Result<String, String>>) -> ExitCode {
    let runtime = match crate::base::tasks::runtime(env) {
        Ok(runtime) => runtime,
        Err(e) => return fail(env, &e),
    };
    match runtime.block_on(command) {
        Ok(answer) => {
            env.print(&answer);
            ExitCode::SUCCESS
        }
        Err(problem) => fail(env, &problem),
    }
}

/// Writes the log before a panic continues, since it may end the process.
fn flush_at_panics(log: Logger) {
    let told = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        log.flush();
        told(panic);
    }));
}

fn serve(env: &Env, options: Options) -> ExitCode {
    env.raise_open_files_limit();
    // Before the runtime starts its threads, so that none takes a signal during `Signals::catch`.
    env.block_signals(true);
    let runtime = match crate::base::tasks::runtime(env) {
        Ok(runtime) => runtime,
        Err(e) => return fail(env, &e),
    };
    let env = env.clone();
    runtime.block_on(async move {
        let signals = match Signals::catch() {
            Ok(signals) => signals,
            Err(e) => return fail(&env, &e),
        };
        env.block_signals(false);
        let no_signals = options.no_sigs;
        let server = match Box::pin(Server::start_in(env.clone(), options)).await {
            Ok(server) => server,
            Err(StartError::Logged(_)) => return ExitCode::FAILURE,
            Err(StartError::Log(e)) => {
                env.print_error(&format!("{} {e}\n", crate::logging::date_and_time(&env)));
                return ExitCode::FAILURE;
            }
            Err(e) => return fail(&env, &e),
        };
        flush_at_panics(server.0.log.clone());
        crate::base::signals::report_ready();
        if no_signals {
            server.wait_for_shutdown().await;
        } else {
            Box::pin(server.obey(signals)).await;
        }
        ExitCode::SUCCESS
    })
}
