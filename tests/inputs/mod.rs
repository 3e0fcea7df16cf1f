//! What users write into files and flags, and what the server makes of its surroundings.

mod check;
mod messages;
mod outside;
mod remains;
mod repeats;

use nats_testkit::{Server, eventually, server_binary};
use rustix::process::Signal;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

/// A folder with `config` in `a.conf`, and a certificate.
fn folder(config: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    std::fs::write(dir.path().join("a.conf"), config).unwrap();
    write_certificate(&dir.path().join("own.pem"), 2100);
    dir
}

/// Writes a certificate that expires when this year begins, and its key, into one file.
fn write_certificate(file: &Path, year: i32) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    std::fs::write(file, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
}

/// Runs the program in `dir` until it ends. Returns its exit code and all that it printed.
fn run(dir: &TempDir, args: &str) -> (i32, String) {
    let mut command = Command::new("timeout");
    command.arg("30").arg(server_binary()).args(args.split_whitespace());
    let output = command.current_dir(dir.path()).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

fn reload(server: &Server, config: &str) {
    server.configure(config);
    server.signal(Signal::HUP);
    eventually("it has reloaded", || server.log().contains("Reloaded server conf").then_some(()));
}
