//! Which cases belong to the parts of the server that differ from a commit.

use std::path::Path;

use crate::revision;

/// A part of the server, and the cases that are most likely to show a fault in it.
pub(crate) struct Area {
    /// Folders of `src/`. A file belongs to the deepest one that any area names.
    pub(crate) sources: &'static [&'static str],
    /// How the names of the cases begin.
    pub(crate) cases: &'static [&'static str],
}

const AREAS: &[Area] = &[
    Area { sources: &["mqtt", "wire/mqtt"], cases: &["server::mqtt"] },
    Area { sources: &["conn/websocket", "wire/websocket"], cases: &["server::websocket"] },
    Area { sources: &["logging"], cases: &["logger"] },
    Area {
        sources: &["monitor", "system"],
        cases: &["metrics", "server::events", "server::monitor"],
    },
    Area {
        sources: &["auth", "conn/callout", "ocsp", "operator", "tls", "web"],
        cases: &["certificates", "server::auth", "server::jwt", "test::ocsp", "test::tls"],
    },
    Area {
        sources: &["conf", "config"],
        cases: &["field::configuration", "server::config_check", "server::opts", "server::reload"],
    },
    Area {
        sources: &["base", "main", "server"],
        cases: &["containers", "machine", "server::reload", "server::server"],
    },
    Area {
        sources: &["ds"],
        cases: &["server::avl", "server::filestore_subjects", "server::seqset"],
    },
    Area {
        sources: &["broker", "conn", "wire"],
        cases: &[
            "server::accounts",
            "server::client",
            "server::msgtrace",
            "server::norace",
            "server::parser",
            "server::sublist",
            "test::accounts",
            "test::fanout",
            "test::norace",
            "test::service",
        ],
    },
    Area {
        sources: &["conn/gateway", "conn/leaf", "conn/peer", "conn/route"],
        cases: &[
            "drop_in",
            "interop::faults",
            "interop::releases",
            "mixed",
            "server::gateway",
            "server::leafnode",
            "server::routes",
            "test::cluster",
            "test::route",
        ],
    },
    Area {
        sources: &["base/fs", "store"],
        cases: &[
            "faults::storage",
            "field",
            "server::filestore",
            "server::norace_1_stores",
            "server::norace_2_stores",
            "server::stores",
        ],
    },
    Area {
        sources: &["jetstream/group", "jetstream/meta", "raft"],
        cases: &[
            "faults",
            "interop::jetstream",
            "server::jetstream_cluster",
            "server::jetstream_meta",
            "server::raft",
        ],
    },
    Area {
        sources: &["backup", "jetstream", "model"],
        cases: &[
            "faults",
            "field",
            "interop::jetstream",
            "server::cluster_loads",
            "server::jetstream",
            "server::norace",
            "server::schedules",
        ],
    },
];

impl Area {
    pub(crate) fn has(&self, case: &str) -> bool {
        self.cases.iter().any(|start| case.starts_with(start))
    }
}

/// The areas that differ from a commit.
pub(crate) fn since(root: &Path, commit: &str) -> Result<Vec<&'static Area>, String> {
    Ok(areas_of(&revision::changed_since(root, commit)?))
}

fn areas_of(files: &[String]) -> Vec<&'static Area> {
    // Unit tests are not in the server.
    let files = files.iter().filter(|file| !file.ends_with("tests.rs"));
    let folders: Vec<&str> = files.filter_map(|file| folder_of(file)).collect();
    AREAS.iter().filter(|area| area.sources.iter().any(|own| folders.contains(own))).collect()
}

/// The deepest folder of [`AREAS`] that has this file. `web.rs` counts as a file of `web/`.
fn folder_of(file: &str) -> Option<&'static str> {
    let module = Path::new(file.strip_prefix("src/")?).with_extension("");
    let folders = AREAS.iter().flat_map(|area| area.sources).copied();
    folders.filter(|folder| module.starts_with(folder)).max_by_key(|folder| folder.len())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::source::Sources;

    fn names(files: &[&str]) -> Vec<&'static str> {
        let files: Vec<String> = files.iter().map(|&file| file.to_owned()).collect();
        areas_of(&files).iter().map(|area| area.sources[0]).collect()
    }

    #[test]
    fn a_file_belongs_to_its_deepest_folder() {
        assert_eq!(names(&["src/mqtt/will.rs", "src/wire/mqtt/mod.rs"]), ["mqtt"]);
        assert_eq!(names(&["src/conn/input.rs"]), ["broker"]);
        assert_eq!(names(&["src/store/mod.rs", "src/main.rs"]), ["base", "base/fs"]);
        assert!(names(&["src/lib.rs", "src/store/commit_tests.rs", "src/stores/a.rs"]).is_empty());
    }

    #[test]
    fn the_table_fits_the_tree() {
        let src = crate::root().join("src");
        for entry in fs::read_dir(&src).unwrap().map(Result::unwrap) {
            let file = format!("src/{}/mod.rs", entry.file_name().display());
            assert!(!entry.path().is_dir() || folder_of(&file).is_some(), "{file} is in no area");
        }
        let cases = Sources::read(crate::root()).unwrap().cases;
        for area in AREAS {
            for folder in area.sources {
                assert!(src.join(folder).is_dir(), "there is no src/{folder}");
            }
            for start in area.cases {
                let is_used = cases.iter().any(|case| case.name.starts_with(start));
                assert!(is_used, "no case begins with {start}");
            }
        }
    }
}
