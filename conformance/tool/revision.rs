//! Which server a checkout holds, as git tells it.

use std::path::Path;
use std::process::Command;

use sha2::{Digest, Sha256};

/// What the server is built from.
const SOURCES: [&str; 4] = ["src", "Cargo.toml", "Cargo.lock", "build.rs"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Revision {
    pub(crate) commit: String,
    /// A hash of [`SOURCES`]. Unlike the commit, it survives a rebase and changes to other files.
    pub(crate) sources: String,
}

impl Revision {
    /// That of HEAD, or why no commit stands for the server's sources.
    pub(crate) fn of(root: &Path) -> Result<Self, String> {
        let of_sources = |args: &[&str]| git(root, &[args, &["--"], &SOURCES].concat());
        let changes = of_sources(&["status", "--porcelain", "--untracked-files=all"])?;
        if let Some(first) = changes.lines().next() {
            return Err(format!(
                "the server's sources have uncommitted changes ({})",
                first.trim()
            ));
        }
        // The listing has git's hash of each file and folder.
        let hash = Sha256::digest(of_sources(&["ls-tree", "HEAD"])?);
        Ok(Self {
            commit: git(root, &["rev-parse", "--short=12", "HEAD"])?.trim().to_owned(),
            sources: hash[..8].iter().map(|byte| format!("{byte:02x}")).collect(),
        })
    }
}

/// The files of `src/` that differ from a commit, with uncommitted changes; or why git cannot tell.
pub(crate) fn changed_since(root: &Path, commit: &str) -> Result<Vec<String>, String> {
    // A file that moved counts in both folders.
    let diff = ["diff", "--name-only", "--no-renames", "--relative", "-z", commit, "--", "src"];
    Ok(git(root, &diff)?.split_terminator('\0').map(str::to_owned).collect())
}

fn git(root: &Path, args: &[&str]) -> Result<String, String> {
    let mut git = Command::new("git");
    // Inside a hook or a rebase, these would name a repository other than that of `root`.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = git.current_dir(root).args(args).output();
    let output = output.map_err(|error| format!("git: {error}"))?;
    if !output.status.success() {
        return Err(format!("git: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn commit(root: &Path) -> Revision {
        git(root, &["add", "."]).unwrap();
        let author = ["-c", "user.name=a", "-c", "user.email=a@example.com"];
        git(root, &[&author[..], &["commit", "--no-gpg-sign", "-m", "a"]].concat()).unwrap();
        Revision::of(root).unwrap()
    }

    #[test]
    fn changes_are_those_of_src_since_a_known_commit() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        assert!(changed_since(root, "0123456789ab").is_err());
        if git(root, &["init"]).is_err() {
            return;
        }
        fs::create_dir(root.join("src")).unwrap();
        for file in ["src/edited.rs", "src/moved.rs", "src/same.rs"] {
            fs::write(root.join(file), file).unwrap();
        }
        let first = commit(root).commit;
        assert!(changed_since(root, &first).unwrap().is_empty());

        fs::rename(root.join("src/moved.rs"), root.join("src/new.rs")).unwrap();
        fs::write(root.join("README.md"), "words").unwrap();
        commit(root);
        fs::write(root.join("src/edited.rs"), "not committed").unwrap();
        let changed = changed_since(root, &first).unwrap();
        assert_eq!(changed, ["src/edited.rs", "src/moved.rs", "src/new.rs"]);
        // As in a shallow clone.
        assert!(changed_since(root, "0123456789ab").is_err());
    }

    #[test]
    fn only_committed_sources_have_a_revision() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        // A source archive builds and tests without git.
        if git(root, &["init"]).is_err() {
            assert!(Revision::of(root).is_err());
            return;
        }
        fs::create_dir(root.join("src")).unwrap();
        fs::write(root.join("src/lib.rs"), "one").unwrap();
        let first = commit(root);

        fs::write(root.join("README.md"), "words").unwrap();
        assert_eq!(Revision::of(root).unwrap(), first);
        let mut last = commit(root);
        assert_ne!(last.commit, first.commit);
        assert_eq!(last.sources, first.sources);

        for file in ["src/lib.rs", "src/new.rs", "Cargo.toml", "Cargo.lock", "build.rs"] {
            fs::write(root.join(file), "two").unwrap();
            assert!(Revision::of(root).unwrap_err().contains(file));
            let next = commit(root);
            assert_ne!(next.sources, last.sources);
            last = next;
        }
    }
}
