//! `cargo run --features conformance --bin conformance -- COMMAND`: see `conformance/tool/lib.rs`.

mod cargo;

use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let mut run = vec!["run", "--quiet", "--"];
    run.extend(args.iter().map(String::as_str));
    // The others read text alone, or ask a server that does nothing.
    let asks = matches!(args.first().map(String::as_str), Some("record" | "diff"));
    let server = if asks { cargo::server() } else { Ok(None) };
    server.map_or_else(|failure| failure, |server| cargo::harness(&run, server, &[]))
}
