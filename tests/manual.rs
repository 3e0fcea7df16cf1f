//! Runs the examples of README and the manual. The words after a block's opening fence mark it:
//!
//! | fence | the block is |
//! | --- | --- |
//! | `sh test` | run; all blocks of a page share one shell and one folder |
//! | `python test` | run in a process of its own, and may `await` at its top level |
//! | `sh cli` | run in the place of the Python blocks, in a second pass over the page |
//! | `python prelude` | put before each later Python block |
//! | `text file NAME` | written to that file |
//! | `text output` | all that the block before it must print |
//!
//! What a test needs and a reader does not stands in a setting: a page of such blocks, with `<steps>` in
//! the place of the manual's. `tests/manual/PAGE.md` is that of a page, `tests/manual/PAGE/ANCHOR.md` that
//! of one section. A setting may begin with lines `<include FILE>`.
//!
//! The ports of the examples are replaced by free ones. pip fetches the clients once; without them a test
//! is skipped and says so. With `CONFORMANCE_REQUIRE=1` it fails. The second pass needs the `nats` CLI
//! on the `PATH`, and is always skipped without it: pip and Debian do not have it.

use nats_testkit::issuer::Provider;
use nats_testkit::markdown::anchor_of;
use nats_testkit::{eventually_after, free_port, oracle, scratch, server_binary, skips};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;
use tempfile::TempDir;

const CLIENTS: [&str; 2] = ["nats-py==2.16.0", "nkeys==0.2.1"];

/// Runs a file as `python3 -m asyncio` would, but fails at an exception.
const PYTHON: &str = "python3 -c 'import ast, asyncio, sys
code = compile(open(sys.argv[1]).read(), sys.argv[1], \"exec\", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
waiting = eval(code)
if waiting: asyncio.run(waiting)'";

/// The ports that examples may use.
const PORTS: &str =
    "4222 4223 4224 4225 6222 6223 6224 6225 7222 7223 7422 8222 8223 8224 8225 1883 8080";

/// The client whose examples a pass over a page runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Python,
    Cli,
}

#[test]
fn readme() {
    run_readme_with(server_binary());
}

/// Runs README's example with `program` as its `nats-server`.
pub(crate) fn run_readme_with(program: &Path) {
    // The first command of README uses the default port.
    let page = read("README.md").replace("nats-server -js", "nats-server -p 4222 -js");
    run_on(&page, &[("nats-server", program)]);
}

/// One test for each page, or for each section of it. A `_` in a name is a `-` in the manual.
macro_rules! examples {
    ($($page:ident),*; $(sections of $parted:ident: $($section:ident),*;)*) => {
        $(#[test] fn $page() { run_page(stringify!($page), None) })*
        $(mod $parted {
            $(#[test] fn $section() { super::run_page(stringify!($parted), Some(stringify!($section))) })*
        })*
        const LISTED: &[&str] =
            &[$(stringify!($page),)* $($(concat!(stringify!($parted), "/", stringify!($section)),)*)*];
    };
}

examples! {
    accounts, backups, clusters, durability, extensions, gateways, grants, jetstream, jwt, mirrors,
    mqtt, rate_limits, tls, upgrades, websocket;
    sections of recovery:
        a_consumer_is_stuck, a_group_waits_for_a_dead_server, a_replica_lacks_messages,
        a_server_does_not_start, a_server_has_lost_its_disk, a_stream_does_not_open,
        a_stream_is_gone, a_wrong_purge, the_cluster_is_lost, one_server_is_gone_for_good, the_disk_is_full,
        two_of_three_servers_are_gone_for_good;
}

#[test]
fn no_marked_example_is_left_out() {
    let is_listed = |name: &str| LISTED.contains(&name.replace('-', "_").as_str());
    for file in fs::read_dir(nats_testkit::root().join("docs")).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let Some(page) = name.strip_suffix(".md") else { continue };
        if is_listed(page) || ["migration", "token-login"].contains(&page) {
            continue;
        }
        for section in sections(&read(&format!("docs/{name}"))) {
            let (anchor, text) = section;
            let is_marked = text.contains("```sh test\n") || text.contains("```python test\n");
            assert!(!is_marked || is_listed(&format!("{page}/{anchor}")), "{name}#{anchor}");
        }
    }
}

/// The anchor and text of each `##` section. The first is the page's head.
fn sections(page: &str) -> impl Iterator<Item = (String, &str)> {
    page.split("\n## ").map(|text| (anchor_of(text.lines().next().unwrap()), text))
}

fn run_page(name: &str, section: Option<&str>) {
    let name = name.replace('_', "-");
    let page = read(&format!("docs/{name}.md"));
    let Some(section) = section.map(|it| it.replace('_', "-")) else {
        let has_setting = nats_testkit::root().join(format!("tests/manual/{name}.md")).exists();
        return run(&if has_setting { in_setting(&format!("{name}.md"), &page) } else { page });
    };
    let (_, steps) = sections(&page).find(|(anchor, _)| *anchor == section).unwrap();
    run(&in_setting(&format!("{name}/{section}.md"), steps));
}

fn in_setting(setting: &str, steps: &str) -> String {
    let line = |line: &str| match line.strip_prefix("<include ") {
        Some(file) => read(&format!("tests/manual/{}", file.trim_end_matches('>'))),
        None if line == "<steps>" => format!("{steps}\n"),
        None => format!("{line}\n"),
    };
    let setting = read(&format!("tests/manual/{setting}"));
    assert!(
        setting.lines().any(|line| line == "<steps>"),
        "the setting has no place for the steps"
    );
    setting.lines().map(line).collect()
}

/// A provider on loopback stands in for the API server.
#[test]
fn token_login() {
    let (api, folder) = (Provider::start(), TempDir::new().unwrap());
    let file = folder.path().join("token").display().to_string();
    let claims = json!({
        "sub": "system:serviceaccount:shop:billing",
        "kubernetes.io": {"serviceaccount": {"name": "billing"}},
    });
    fs::write(&file, api.token(&claims)).unwrap();
    let kubernetes = format!("kubernetes {{ url: '{}', token_file: '{file}' }}", api.url);
    let page = read("docs/token-login.md").replace("kubernetes: true", &kubernetes);
    run(&page.replace("/var/run/nats/token", &file));
}

#[test]
fn migration_of_one_server() {
    run(&in_setting("one_server.md", &migration().0));
}

#[test]
fn migration_of_a_cluster() {
    run(&in_setting("cluster.md", &migration().1));
}

/// The page about migration before its section on clusters, and from there on.
fn migration() -> (String, String) {
    let page = read("docs/migration.md");
    let (one_server, cluster) = page.split_once("\n## A cluster\n").unwrap();
    (one_server.to_owned(), cluster.to_owned())
}

fn read(name: &str) -> String {
    fs::read_to_string(nats_testkit::root().join(name)).unwrap()
}

fn run(page: &str) {
    let mut programs = vec![("nats-server", server_binary())];
    let upstream;
    if page.contains("nats-server-upstream") {
        let Some(binary) = oracle::binary() else { return };
        upstream = binary;
        programs.push(("nats-server-upstream", &upstream));
    }
    let mount = ["--map-root-user", "--mount", "mount", "-t", "tmpfs", "none", "/tmp"];
    let can_mount =
        || Command::new("unshare").args(mount).output().is_ok_and(|it| it.status.success());
    if page.contains("unshare ") && !can_mount() {
        return skips::note("needs namespaces for a volume of its own");
    }
    run_on(page, &programs);
}

/// Runs the marked blocks of `page` in order, with these programs on the `PATH`.
fn run_on(page: &str, programs: &[(&str, &Path)]) {
    run_with(Client::Python, page, programs);
    if !page.contains("```sh cli\n") {
        return;
    }
    match Command::new("nats").arg("--version").output() {
        Ok(_) => run_with(Client::Cli, page, programs),
        Err(_) => skips::note("no nats CLI on the PATH"),
    }
}

fn run_with(client: Client, page: &str, programs: &[(&str, &Path)]) {
    let Some(nats_py) = nats_py() else { return };
    let dir = TempDir::new().unwrap();
    let (dir, bin) = (dir.path(), dir.path().join("bin"));
    fs::create_dir(&bin).unwrap();
    for (name, program) in programs {
        symlink(fs::canonicalize(program).unwrap(), bin.join(name)).unwrap();
    }

    // The CLI's commands name no server. Its user's own contexts must not choose one.
    let setting =
        "```sh cli\nexport NATS_URL=127.0.0.1:4222 XDG_CONFIG_HOME=$PWD\nunset NATS_CONTEXT\n```";
    let (script, outputs) = script(client, &with_free_ports(&format!("{setting}\n{page}")), dir);
    assert!(!outputs.is_empty(), "the page expects no output");
    let mut command = Command::new("bash");
    command.args(["-euxo", "pipefail", "-c", &script]).current_dir(dir).process_group(0);
    command.env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    command
        .env("PYTHONPATH", nats_py)
        .env("TMPDIR", dir)
        .env("XDG_STATE_HOME", dir)
        .env_remove("STATE_DIRECTORY")
        .env("no_proxy", "127.0.0.1");
    command.stdin(Stdio::null()).stderr(File::create(dir.join("log")).unwrap());
    let mut shell = Shell { process: command.spawn().unwrap(), log: dir.join("log") };

    let ended = || shell.process.try_wait().unwrap();
    let status = eventually_after(Duration::from_secs(90), "the examples have run", ended);
    assert!(status.success(), "an example failed");
    for (file, expected) in outputs {
        assert_eq!(fs::read_to_string(dir.join(file)).unwrap(), expected);
    }
}

/// The shell script of a page, and for each `output` block a file and the text that it must get.
fn script(client: Client, page: &str, dir: &Path) -> (String, Vec<(String, String)>) {
    let (mut script, mut outputs) = (String::new(), Vec::new());
    let (mut prelude, mut printed) = ("", None);
    for (at, block) in page.split("```").skip(1).step_by(2).enumerate() {
        let (fence, text) = block.split_once('\n').unwrap();
        let (file, mut content) = (format!("block{at}"), text.to_owned());
        let command = match fence.split_whitespace().skip(1).collect::<Vec<_>>()[..] {
            [] => continue,
            ["test"] if fence.starts_with("sh ") => format!("source ./{file}"),
            ["cli"] if client == Client::Cli => format!("source ./{file}"),
            ["test"] if fence.starts_with("python ") && client == Client::Python => {
                content.insert_str(0, prelude);
                format!("{PYTHON} {file}")
            }
            _ if ["sh cli", "python test"].contains(&fence) => {
                printed = None;
                continue;
            }
            ["file", name] => format!("cp {file} {name}"),
            ["prelude"] => {
                prelude = text;
                continue;
            }
            ["output"] => {
                outputs.extend(printed.take().map(|file| (file, content)));
                continue;
            }
            _ => panic!("unknown fence: {fence}"),
        };
        fs::write(dir.join(&file), content).unwrap();
        script.push_str(&format!("{command} > {file}.out\n"));
        printed = Some(format!("{file}.out"));
    }
    (script, outputs)
}

fn with_free_ports(page: &str) -> String {
    let free: HashMap<&str, String> =
        PORTS.split(' ').map(|port| (port, free_port().to_string())).collect();
    let runs = page.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let runs = runs.map(|run| std::str::from_utf8(run).unwrap());
    runs.map(|run| free.get(run).map_or(run, String::as_str)).collect()
}

/// The shell of a page. Dropping it kills the servers that it has started.
struct Shell {
    process: Child,
    log: PathBuf,
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// The folder that holds nats-py and nkeys.
fn nats_py() -> Option<&'static Path> {
    static FOLDER: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let folder = FOLDER.get_or_init(install_nats_py);
    if let Err(why) = folder {
        skips::skip(&format!("pip cannot install {CLIENTS:?}: {why}"));
    }
    folder.as_deref().ok()
}

fn install_nats_py() -> Result<PathBuf, String> {
    let cache = scratch();
    let folder = cache.join(CLIENTS.join(","));
    if !folder.exists() {
        // An interrupted installation must not look like a finished one.
        let work = TempDir::new_in(cache).unwrap();
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet"]);
        let ran = pip.arg("--target").arg(work.path().join("new")).args(CLIENTS).output();
        let ran = ran.map_err(|error| format!("python3: {error}"))?;
        if !ran.status.success() {
            return Err(String::from_utf8_lossy(&ran.stderr).into_owned());
        }
        fs::rename(work.path().join("new"), &folder).unwrap();
    }
    Ok(folder)
}
