//! `cargo run --features conformance --bin conformance -- COMMAND`: `lib.rs` lists the commands.

use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let (command, rest) = args.split_first().map_or(("", &[][..]), |(c, rest)| (c.as_str(), rest));
    conformance_tool::exit_code(conformance_tool::run(command, rest))
}
