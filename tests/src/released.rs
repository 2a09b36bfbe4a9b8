//! The last release's files and programs, from this repository's history.
//!
//! Its tree is extracted once into the target directory, and built there. So all its programs share one build of its crates, and
//! use the dependencies that today's tests have built.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::command::{cargo, profile_dir, target_dir};

/// Precedes the target that a build adds to one of the release's manifests.
const ADDED_TARGET: &str = "\n# Added by today's tests.\n";

/// A released version.
#[derive(Debug)]
pub struct Release {
    version: &'static str,
    commit: &'static str,
    command: OnceLock<PathBuf>,
}

/// The last release. The workspace must have a higher version, or the two builds would overwrite each other.
pub static LAST: Release = Release {
    version: "0.1.8",
    commit: "6537ced99314",
    command: OnceLock::new(),
};

/// Returns the root of today's workspace.
pub fn workspace() -> &'static Path {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("the workspace")
}

/// Returns the files in a folder and its subfolders, in order.
pub fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{folder:?}: {error}"));
    let paths = BTreeSet::from_iter(entries.map(|entry| entry.expect("an entry").path()));
    let files = |path: PathBuf| {
        if path.is_dir() {
            files_below(&path)
        } else {
            vec![path]
        }
    };
    paths.into_iter().flat_map(files).collect()
}

impl Release {
    /// Returns the release's number, such as `0.1.8`.
    pub fn version(&self) -> &'static str {
        self.version
    }

    /// Returns the folder with the release's files. The first call in a target directory extracts them.
    ///
    /// # Panics
    /// If the clone lacks the release's commit.
    pub fn tree(&self) -> PathBuf {
        let tree = releases_dir().join(self.commit);
        if !tree.exists() {
            let _lock = lock();
            if !tree.exists() {
                self.extract(&tree);
            }
        }
        tree.canonicalize().expect("the extracted tree")
    }

    /// Returns the path of the release's command. The first call in a target directory builds it.
    ///
    /// # Panics
    /// If the clone lacks the release's commit, or the build fails.
    pub fn keyway(&self) -> &Path {
        self.command
            .get_or_init(|| self.program("cli", "src/main.rs", "keyway"))
    }

    /// Returns the path of the release's `keyway-bench`, which is built like [`Self::keyway`].
    pub fn bench(&self) -> PathBuf {
        self.program("bench", "src/main.rs", "keyway-bench")
    }

    /// Returns the path of the release's `fault-member`, which can run a fold.
    pub fn fault_member(&self) -> PathBuf {
        self.program("tests", "faults/member/main.rs", "fault-member")
    }

    /// Returns the path of the release's service with receipts and sqlx.
    pub fn sqlx_payments(&self) -> PathBuf {
        self.program("examples/postgres", "sqlx/main.rs", "sqlx-payments")
    }

    /// Returns the path of today's `policy-runner`, built against the release.
    pub fn policy_runner(&self) -> PathBuf {
        self.todays_program("tests", "tests/policy/runner", "policy-runner")
    }

    /// Returns the path of today's `rollout_member`, built against the release.
    pub fn rollout_member(&self) -> PathBuf {
        self.todays_program("examples/postgres", "compat/member", "rollout-member")
    }

    /// Builds the program in a folder of today's workspace as a part of the release's `package`.
    fn todays_program(&self, package: &str, folder: &str, name: &str) -> PathBuf {
        let folder = workspace().join(folder);
        let files = fs::read_dir(&folder).expect("the program's folder");
        let sources = files.map(|file| fs::read(file?.path()));
        let sources: io::Result<BTreeSet<_>> = sources.collect();
        // A change to the sources needs a new build.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = hasher.hash_one(sources.expect("the program's sources"));
        let main = folder.join("main.rs").display().to_string();
        self.program(package, &main, &format!("{name}-{hash:x}"))
    }

    /// `package` is a folder of the release, and `main` the path of the program's file from there.
    fn program(&self, package: &str, main: &str, name: &str) -> PathBuf {
        let name = format!("{name}-{}", self.commit);
        let path = profile_dir().join("examples").join(&name);
        if !path.exists() {
            build(&self.tree(), package, main, &name);
        }
        path
    }

    fn extract(&self, tree: &Path) {
        // An interrupted run must not leave half a tree.
        let folder = tempfile::tempdir_in(releases_dir()).expect("a temporary folder");
        let archive = tempfile::NamedTempFile::new().expect("a temporary file");
        let git = Command::new("git")
            .args(["archive", "--format=tar", self.commit, "--output"])
            .arg(archive.path())
            .current_dir(workspace())
            .output()
            .expect("git is installed");
        assert!(
            git.status.success(),
            "this clone lacks commit {}, so run `git fetch --unshallow`: {}",
            self.commit,
            String::from_utf8_lossy(&git.stderr)
        );
        // With the commit's time on the files, cargo would reuse what it has built from later sources of the same version.
        let tar = Command::new("tar")
            .arg("-xmf")
            .arg(archive.path())
            .current_dir(folder.path())
            .status();
        assert!(tar.expect("tar is installed").success());
        fs::rename(folder.keep(), tree).expect("a writable target directory");
    }
}

fn releases_dir() -> PathBuf {
    let folder = target_dir().join("released");
    fs::create_dir_all(&folder).expect("a writable target directory");
    folder
}

/// Keeps other threads and processes from changing the extracted trees, until the file is dropped.
fn lock() -> File {
    let file = File::create(releases_dir().join("lock")).expect("a writable target directory");
    file.lock().expect("a file system with locks");
    file
}

fn build(tree: &Path, package: &str, main: &str, name: &str) {
    let _lock = lock();
    // Built as an example, the release gets the same dependency features as the tests, and doesn't overwrite the
    // current program.
    let manifest = tree.join(package).join("Cargo.toml");
    let text = fs::read_to_string(&manifest).expect("a manifest");
    let released = text.split(ADDED_TARGET).next().unwrap_or_default();
    let example = format!("[[example]]\nname = \"{name}\"\npath = \"{main}\"\n");
    fs::write(&manifest, [released, ADDED_TARGET, &example].concat()).expect("a writable file");
    let unoptimised = ["offsets", "rider", "records", "causal", "core"]
        .map(|name| format!("--config=profile.dev.package.keyway-{name}.opt-level=0"));
    let mut cargo = cargo();
    cargo
        .args(["--features", "keyway-cli/otel", "--example", name])
        .args(unoptimised)
        .env("CARGO_INCREMENTAL", "0")
        .current_dir(tree);
    let status = cargo.status().expect("cargo is installed");
    assert!(status.success(), "the build failed: {cargo:?}");
}
