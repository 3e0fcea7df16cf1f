//! What the compiler does not enforce about the shape of the house: layers, file sizes, stubs,
//! where a connection's kind may decide anything, ignored tests, the errors that cases allow, names of files.

use std::fs;
use std::path::PathBuf;

/// The floors of `src/`; a module imports only from floors below its own.
const LAYERS: &[(u8, &[&str])] = &[
    (0, &["base"]),
    (1, &["wire", "ds", "model"]),
    (2, &["conf", "config", "auth", "tls", "logging"]),
    (3, &["store", "raft", "web"]),
    (4, &["broker", "backup"]),
    (5, &["conn", "jetstream", "operator", "ocsp"]),
    (6, &["system", "monitor", "mqtt"]),
    (7, &["server", "cli"]),
];

/// Imports between modules of one floor, each granted by name.
const GRANTED: &[(&str, &str)] = &[
    // What a subject is, and when one matches another, is the wire's to say.
    ("ds", "wire"),
    ("config", "conf"),
    ("config", "auth"),
    ("config", "tls"),
    ("config", "logging"),
    // The log of a Raft group is a store.
    ("raft", "store"),
    ("cli", "server"),
    // Whether a user's JWT lets it in, the accounts' claims say.
    ("conn", "operator"),
    // Whether a peer's certificate was revoked, its authority says.
    ("conn", "ocsp"),
    // Answers over the system account are the documents of monitoring.
    ("system", "monitor"),
];

/// The rooms of `src/jetstream`; a room imports only from those before it.
const ROOMS: &[&str] =
    &["common", "plan", "group", "stream", "consumer", "assets", "meta", "api", "backup"];

/// Where, from the broker up, the kind of a connection may decide: the folders of the roles, and
/// the fan-out, which frames a message for each.
const ROLE_ROOMS: &[&str] = &[
    "src/conn/client/",
    "src/conn/route/",
    "src/conn/gateway/",
    "src/conn/leaf/",
    "src/mqtt/",
    "src/broker/fanout",
];

const FILE_LINES_MAX: usize = 1500;

#[test]
fn imports_go_downwards() {
    let mut problems = Vec::new();
    for file in sources(&["src"]) {
        let Some(module) = file.top_module() else { continue };
        for (line, target) in file.crate_paths() {
            if let Some(problem) = forbidden(&module, &target) {
                problems.push(format!("{}:{line}: {problem}", file.name));
            }
        }
    }
    report(&problems);
}

/// Why `module` may not import from `target`, if so.
fn forbidden(module: &str, target: &str) -> Option<String> {
    let floor = |name: &str| {
        LAYERS.iter().find(|(_, names)| names.contains(&name)).map(|(floor, _)| *floor)
    };
    // What is no module of the table is an item of lib.rs itself.
    let to = floor(target)?;
    let Some(from) = floor(module) else {
        return Some(format!("{module} is on no floor: give it one in tests/tidy.rs"));
    };
    let granted = GRANTED.contains(&(module, target));
    (module != target && to >= from && !granted)
        .then(|| format!("{module} (L{from}) imports from {target} (L{to})"))
}

#[test]
fn every_module_has_a_floor() {
    let known = |name: &str| LAYERS.iter().any(|(_, names)| names.contains(&name));
    let problems: Vec<String> = sources(&["src"])
        .iter()
        .filter_map(Source::top_module)
        .filter(|module| !known(module))
        .map(|module| format!("{module} is on no floor: give it one in tests/tidy.rs"))
        .collect();
    report(&problems);
}

#[test]
fn rooms_of_jetstream_import_only_from_earlier_ones() {
    let files = sources(&["src/jetstream"]);
    // The root passes some modules of `common` on under their own names.
    let is_common = |name: &str| {
        files.iter().any(|file| file.name == format!("src/jetstream/common/{name}.rs"))
    };
    let mut problems = Vec::new();
    for file in files.iter().filter(|file| file.name != "src/jetstream/mod.rs") {
        let Some(own) = file.room() else {
            problems.push(format!("{} is in no room", file.name));
            continue;
        };
        for (line, target) in file.jetstream_paths() {
            let is_earlier = ROOMS[..=own].contains(&&*target) || is_common(&target);
            if !is_earlier && !file.name.ends_with("tests.rs") {
                problems.push(format!("{}:{line}: {} imports {target}", file.name, ROOMS[own]));
            }
        }
    }
    report(&problems);
}

/// Calling a method needs no import, so an earlier room could reach a later one that way.
#[test]
fn rooms_of_jetstream_add_no_methods_to_the_types_of_others() {
    let files = sources(&["src/jetstream"]);
    let mut problems = Vec::new();
    for file in &files {
        let inherent = |line: &&str| line.starts_with("impl") && !line.contains(" for ");
        for line in file.text.lines().filter(inherent) {
            let name = line.rsplit(' ').nth(1).map(ident).unwrap_or_default();
            let defines = |other: &Source| {
                let heads = ["struct", "enum"].map(|kind| format!("{kind} {name}"));
                other.room() == file.room()
                    && heads.iter().any(|head| {
                        other
                            .text
                            .match_indices(head)
                            .any(|(at, _)| ident(&other.text[at + head.len()..]).is_empty())
                    })
            };
            if !files.iter().any(defines) {
                problems.push(format!("{}: {line}", file.name));
            }
        }
    }
    report(&problems);
}

#[test]
fn plans_need_no_lock_clock_or_disk() {
    let words = [
        "base::lock",
        "sync::atomic",
        "Context",
        "Clock",
        "Env",
        "base::fs",
        "broker::",
        "async fn",
    ];
    no_line_has(&["src/jetstream/plan"], &words, |_| true);
}

/// Clients choose how many consumers have work, so that runs on the threads of their account.
#[test]
fn consumers_do_not_reach_for_the_shared_pool() {
    // `Consumer::spawn_blocking` falls back on it once the stream is gone.
    let words = ["tasks.spawn_blocking", "blocking_task("];
    no_line_has(&["src/jetstream/consumer"], &words, |name| !name.ends_with("/save.rs"));
}

#[test]
fn nothing_is_left_to_do() {
    // Spelled in two parts, so that this file passes its own test.
    let stubs = [concat!("todo", "!("), concat!("unimplemented", "!(")];
    no_line_has(&ALL, &stubs, |_| true);
}

#[test]
fn only_tls_names_rustls() {
    no_line_has(&["src"], &["rustls::"], |name| !name.starts_with("src/tls/"));
}

#[test]
fn one_module_writes_the_lines_of_messages_and_interest() {
    let verbs = ["MSG", "HMSG", "RMSG", "LMSG", "RS+", "RS-", "LS+", "LS-", "A+", "A-"];
    let openings = verbs.map(|verb| format!("\"{verb} "));
    let concerned = |name: &str| !name.starts_with("src/wire/") && !name.ends_with("tests.rs");
    no_line_has(&["src"], &openings.each_ref().map(String::as_str), concerned);
}

/// `base::json::any` says why. The exceptions read structs without a `Value`, or local files.
#[test]
fn foreign_json_goes_through_the_servers_readers() {
    let direct = ["src/base/json/", "src/conn/", "src/server/store_cli/", "src/store/file/convert"];
    let concerned = |name: &str| {
        !name.ends_with("tests.rs") && !direct.iter().any(|start| name.starts_with(start))
    };
    no_line_has(&["src"], &["serde_json::from_"], concerned);
}

#[test]
fn only_the_broker_vouches_for_arguments_of_lines() {
    let vouches = ["src/wire/line.rs", "src/broker/format.rs", "src/broker/sub.rs"];
    no_line_has(&["src"], &["checked_before("], |name| !vouches.contains(&name));
}

/// Otherwise tokio draws lots among the ready branches, and a seed does not repeat a run.
#[test]
fn every_select_is_biased() {
    let mut problems = Vec::new();
    for file in sources(&["src"]) {
        let code = without_comments(&file.text);
        for (at, select) in code.match_indices("select! {") {
            if !code[at + select.len()..].trim_start().starts_with("biased;") {
                let line = 1 + code[..at].matches('\n').count();
                problems.push(format!("{}:{line}: select! without `biased;`", file.name));
            }
        }
    }
    report(&problems);
}

#[test]
fn ignored_tests_say_why() {
    no_line_has(&ALL, &[concat!("#[", "ignore]")], |_| true);
}

/// One word, or none, also matches errors that the case does not cause.
#[test]
fn cases_allow_only_the_errors_that_they_expect() {
    // Upstream's servers have no fixed set of lines for damaged files and random faults. These
    // files allow any error of those servers only.
    let granted = [
        ("faults/fleet.rs", "[ERR]"),
        ("faults/storage.rs", "[ERR]"),
        ("jetstream_cluster/replica_answers.rs", "[ERR]"),
        // Routes fail in any way under random faults.
        ("faults/fleet.rs", "route"),
        ("faults/fleet.rs", "Route"),
    ];
    let mut problems = Vec::new();
    for file in sources(&["conformance/cases", "interop"]) {
        for (line, text) in blankets(&file.text) {
            if !granted.iter().any(|(name, word)| file.name.ends_with(name) && text == *word) {
                problems.push(format!(
                    "{}:{line}: {text:?} allows too much; quote the line that the server logs here \
                     (two words or more), or see conformance/cases/lost_peers.rs",
                    file.name
                ));
            }
        }
    }
    report(&problems);
}

/// The texts of less than two words that reach `allow_errors`, each with the line of the call.
fn blankets(text: &str) -> Vec<(usize, String)> {
    let code = without_comments(text);
    let mut found = Vec::new();
    for (at, call) in code.match_indices(".allow_errors(") {
        let (before, argument) = (&code[..at], code[at + call.len()..].trim_start());
        let name = argument.trim_start_matches('&').split(')').next().unwrap_or_default();
        let texts = match argument.starts_with('"') {
            true => literals(argument).into_iter().take(1).collect(),
            false => literals(binding(before, name)),
        };
        let line = 1 + before.matches('\n').count();
        found.extend(texts.into_iter().filter(|text| is_vague(text)).map(|text| (line, text)));
    }
    found
}

fn is_vague(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words.filter(|word| !matches!(*word, "" | "ERR" | "FTL")).count() < 2
}

/// The code that last gives `name` its values: a list to go through, a variable or a constant.
fn binding<'a>(code: &'a str, name: &str) -> &'a str {
    let last_line = code.rsplit('\n').next().unwrap_or_default();
    if let Some((list, _)) = last_line.split_once(&format!("for_each(|{name}|")) {
        let list = list.trim_start();
        return if list.starts_with('[') { list } else { binding(code, &ident(list)) };
    }
    let forms =
        [("for", " in [", "] {"), ("let", " =", ";"), ("let", ":", ";"), ("const", ":", ";")];
    let places = forms.iter().filter_map(|(keyword, next, end)| {
        Some((code.rfind(&format!("{keyword} {name}{next}"))?, end))
    });
    places.max().and_then(|(at, end)| code[at..].split(end).next()).unwrap_or_default()
}

/// The contents of the string literals in a piece of code.
fn literals(mut code: &str) -> Vec<String> {
    let mut found = Vec::new();
    while let Some((before, rest)) = code.split_once('"') {
        let end = if before.ends_with("r#") { "\"#" } else { "\"" };
        let mut ends = rest.match_indices(end).map(|(at, _)| at);
        let Some(at) = ends.find(|at| !rest[..*at].ends_with('\\')) else { break };
        found.push(rest[..at].to_owned());
        code = &rest[at + end.len()..];
    }
    found
}

#[test]
fn files_stay_readable() {
    let problems: Vec<String> = sources(&ALL)
        .iter()
        .map(|file| (file, file.text.lines().count()))
        .filter(|(_, lines)| *lines > FILE_LINES_MAX)
        .map(|(file, lines)| format!("{}: {lines} lines; split it by responsibility", file.name))
        .collect();
    report(&problems);
}

/// A test that is renamed would otherwise run in CI again, and leave its old name behind.
#[test]
fn the_slow_tests_exist() {
    let list = fs::read_to_string(nats_testkit::root().join(".ci/slow")).expect("a readable file");
    let files = sources(&["src", "tests", "fuzz", "sim", "conformance/differential"]);
    let is_word = |name: &str| {
        let is_whole = |text: &str, at: usize| ident(&text[at..]) == name;
        files.iter().any(|it| it.text.match_indices(name).any(|(at, _)| is_whole(&it.text, at)))
    };
    let listed = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let gone = listed.filter(|line| !line.split_terminator("::").all(is_word));
    report(&Vec::from_iter(gone.map(|line| format!(".ci/slow: there is no test {line}"))));
}

/// Git for Windows refuses the whole checkout for one such name, and the second of two names that differ only
/// in case replaces the first.
#[test]
fn windows_can_check_out_every_file() {
    let mut git = std::process::Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let listed =
        git.current_dir(nats_testkit::root()).output().ok().filter(|it| it.status.success());
    let Some(listed) = listed else { return nats_testkit::skips::skip("git lists no files") };
    let (mut problems, mut seen) = (Vec::new(), std::collections::BTreeMap::new());
    for path in String::from_utf8_lossy(&listed.stdout).split_terminator('\0') {
        let objection = path.split('/').find_map(nats_server::base::fs::windows_objection);
        problems.extend(objection.map(|objection| format!("{path}: {objection}")));
        let other = seen.insert(path.to_lowercase(), path.to_owned()).filter(|other| other != path);
        problems.extend(other.map(|other| format!("{path}: Windows takes it for {other}")));
    }
    report(&problems);
}

#[test]
fn the_kind_of_a_connection_decides_only_in_its_room() {
    let branches = [
        "kind ==",
        "kind !=",
        "role ==",
        "role !=",
        "match kind",
        "match role",
        "match self.kind",
        "match self.role",
        ".role {",
        "(role, ",
    ];
    // Below the broker there are no connections; what is called a kind there is something else.
    let concerned = |name: &str| {
        let floors = ["src/broker/", "src/conn/", "src/monitor/", "src/server/"];
        floors.iter().any(|floor| name.starts_with(floor))
            && !ROLE_ROOMS.iter().any(|room| name.starts_with(room))
    };
    no_line_has(&["src"], &branches, concerned);
}

/// Everything of ours that is compiled.
const ALL: [&str; 9] =
    ["src", "tests", "testkit", "sim", "conformance", "interop", "benches", "examples", "fuzz"];

/// A file of Rust, named from the root of the repository.
pub struct Source {
    pub name: String,
    pub text: String,
}

impl Source {
    /// `conf` for `src/conf/lexer.rs`; nothing for the files that assemble the crate.
    fn top_module(&self) -> Option<String> {
        let below = self.name.strip_prefix("src/")?;
        let first = below.split('/').next()?.trim_end_matches(".rs");
        (!matches!(first, "lib" | "main" | "bin" | "internals")).then(|| first.to_owned())
    }

    /// Its position in [`ROOMS`].
    fn room(&self) -> Option<usize> {
        ROOMS.iter().position(|room| self.name.starts_with(&format!("src/jetstream/{room}/")))
    }

    /// The line and the top module of every path that begins at the crate.
    fn crate_paths(&self) -> Vec<(usize, String)> {
        self.paths_from("crate::", "src/")
    }

    /// The same for the paths that begin at `jetstream`.
    fn jetstream_paths(&self) -> Vec<(usize, String)> {
        self.paths_from("crate::jetstream::", "src/jetstream/")
    }

    /// The line and the next segment of every path through the module `root`, which is in `folder`.
    fn paths_from(&self, root: &str, folder: &str) -> Vec<(usize, String)> {
        let code = without_comments(&self.text);
        let mut found = Vec::new();
        for (at, _) in code.match_indices(root) {
            let rest = &code[at + root.len()..];
            let line = 1 + code[..at].matches('\n').count();
            if let Some(group) = rest.strip_prefix('{') {
                found.extend(group_heads(group).into_iter().map(|head| (line, head)));
            } else {
                found.push((line, ident(rest)));
            }
        }
        found.extend(self.paths_above(&code, folder));
        found
    }

    /// The paths that reach the module in `folder` by `super::` alone.
    fn paths_above(&self, code: &str, folder: &str) -> Vec<(usize, String)> {
        let below = self.name.trim_start_matches(folder).trim_end_matches(".rs");
        let depth = below.split('/').filter(|&part| part != "mod").count();
        let mut found = Vec::new();
        let mut inline = 0;
        for (index, line) in code.lines().enumerate() {
            if line.starts_with("mod ") && line.ends_with('{') {
                inline = 1;
            } else if line == "}" {
                inline = 0;
            }
            let Some(at) = line.find("super::") else { continue };
            let mut rest = &line[at..];
            let mut ups = 0;
            while let Some(up) = rest.strip_prefix("super::") {
                (rest, ups) = (up, ups + 1);
            }
            if ups >= depth + inline {
                found.push((index + 1, ident(rest)));
            }
        }
        found
    }
}

/// The first word of each path in a `{a::b, c::{d, e}}` whose opening brace is consumed.
fn group_heads(group: &str) -> Vec<String> {
    let mut heads = Vec::new();
    let mut depth = 0;
    let mut head_next = true;
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => head_next = true,
            c if head_next && (c.is_alphabetic() || c == '_') => {
                heads.push(ident(&group[at..]));
                head_next = false;
            }
            _ => {}
        }
    }
    heads
}

fn ident(text: &str) -> String {
    text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

/// The text with its line comments blanked, lines kept.
fn without_comments(text: &str) -> String {
    let code = |line: &str| match line.find("//") {
        // Not the slashes of a URL.
        Some(at) if !line[..at].ends_with(':') => line[..at].to_owned(),
        _ => line.to_owned(),
    };
    text.lines().map(code).collect::<Vec<_>>().join("\n")
}

fn no_line_has(folders: &[&str], words: &[&str], concerned: impl Fn(&str) -> bool) {
    let mut problems = Vec::new();
    for file in sources(folders).iter().filter(|file| concerned(&file.name)) {
        for (index, line) in without_comments(&file.text).lines().enumerate() {
            if let Some(word) = words.iter().find(|word| line.contains(**word)) {
                problems.push(format!("{}:{}: {word}", file.name, index + 1));
            }
        }
    }
    report(&problems);
}

pub fn sources(folders: &[&str]) -> Vec<Source> {
    let root = nats_testkit::root();
    let mut paths: Vec<PathBuf> = folders.iter().map(|folder| root.join(folder)).collect();
    let mut sources = Vec::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            if path.ends_with("target") {
                continue;
            }
            let entries = fs::read_dir(&path).expect("a readable folder");
            paths.extend(entries.map(|entry| entry.expect("a readable entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a readable file");
            let name = path.strip_prefix(root).expect("below the root").to_string_lossy();
            sources.push(Source { name: name.replace('\\', "/"), text });
        }
    }
    sources.sort_by(|a, b| a.name.cmp(&b.name));
    sources
}

pub fn report(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

#[test]
fn a_forbidden_import_is_found() {
    let check = |name: &str, text: &str| {
        let file = Source { name: name.to_owned(), text: text.to_owned() };
        let module = file.top_module().expect("a module");
        let paths = file.crate_paths();
        paths.into_iter().filter(|(_, target)| forbidden(&module, target).is_some()).count()
    };
    assert_eq!(check("src/conf/mod.rs", "use crate::config::Options;"), 1);
    assert_eq!(check("src/config/mod.rs", "use crate::conf::Value;"), 0);
    assert_eq!(check("src/wire/mod.rs", "use crate::{base::Env, broker::{Sink, x}, conn};"), 2);
    assert_eq!(check("src/wire/mod.rs", "fn f() { crate::server::run() }"), 1);
    assert_eq!(check("src/wire/mod.rs", "use super::broker::Sink;"), 1);
    assert_eq!(check("src/wire/a/b.rs", "use super::super::super::broker::Sink;"), 1);
    assert_eq!(check("src/wire/a/b.rs", "mod tests {\n    use super::super::broker;\n}"), 0);
    assert_eq!(check("src/wire/a.rs", "// crate::server is far above"), 0);
}

#[test]
fn a_blanket_is_found() {
    let check = |text: &str| blankets(text).len();
    assert_eq!(check(r#"s.allow_errors(""); s.allow_errors("[ERR] Error ");"#), 2);
    assert_eq!(check(r#"s.allow_errors("Subject \"foo\""); s.send("PING");"#), 0);
    assert_eq!(check(r#"for text in ["TLS", "Loop detected"] { s.allow_errors(text); }"#), 1);
    assert_eq!(check(r##"for text in [r#"Subject "a""#, "x y"] { s.allow_errors(text); }"##), 0);
    assert_eq!(check(r#"["mid:"].into_iter().for_each(|text| s.allow_errors(text));"#), 1);
    assert_eq!(check(r#"const ALL: &str = ""; fn f() { s.allow_errors(ALL); }"#), 1);
    assert_eq!(check("let all = [\"\"];\nall.iter().for_each(|one| s.allow_errors(one));"), 1);
}
