//! Where the repository, the build and the server under test are.

use serde_json::Value;
use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

/// The root of the repository. Cargo runs each test in the folder of its own package.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// A folder of the build, for files that outlive a test.
pub fn scratch() -> PathBuf {
    let folder = profile_folder().with_file_name("tmp");
    std::fs::create_dir_all(&folder).expect("the build folder is writable");
    folder
}

/// The server under test: `$CONFORMANCE_BINARY`, or else this repository's. The first call may have
/// to build it, so it must come before a deadline starts.
pub fn server_binary() -> &'static Path {
    static BINARY: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| path_in("CONFORMANCE_BINARY").or_else(build_server));
    BINARY.as_deref().expect("cargo builds the server")
}

/// The path in an environment variable. A relative one begins at the [`root`].
pub(crate) fn path_in(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|path| !path.is_empty()).map(|path| root().join(path))
}

/// Cargo builds a program only for the tests of its own package, so the one that is there may be stale.
fn build_server() -> Option<PathBuf> {
    let folder = profile_folder();
    let profile = folder.file_name().filter(|name| *name != "debug").unwrap_or("test".as_ref());
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root()).args(["build", "--manifest-path"]).arg(root().join("Cargo.toml"));
    // With a test among the targets, libraries get the features of `cargo test`, and are not built again.
    cargo.args(["--bin", "nats-server", "--test", "allocations", "--profile"]).arg(profile);
    cargo.arg("--target-dir").arg(folder.parent()?).arg("--message-format=json-render-diagnostics");
    // What cargo told this program of its package: some libraries are built anew when it changes.
    let told = |name: &str| {
        name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR"
    };
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(told)) {
        cargo.env_remove(name);
    }
    let built = cargo.stderr(Stdio::inherit()).output().ok().filter(|it| it.status.success())?;
    String::from_utf8_lossy(&built.stdout)
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == "nats-server")
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
}

/// The folder such as `target/debug` in or below which the running program is.
fn profile_folder() -> PathBuf {
    let program = env::current_exe().expect("this program has a path");
    let folder = program.ancestors().find(|folder| folder.join("build").is_dir());
    folder.expect("this program is where cargo built it").to_owned()
}
