//! The commands and benchmarks of earlier releases, built from this repository's history.

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::command::{cargo, profile_dir};

/// The environment variable that names a folder with prebuilt binaries `keyway-VERSION`, for a checkout without git
/// history.
const COMMANDS_ENV_VAR: &str = "KEYWAY_RELEASED_COMMANDS";

/// A released version.
#[derive(Debug)]
pub struct Release {
    version: &'static str,
    commit: &'static str,
    command: OnceLock<PathBuf>,
}

/// The last release that writes Java's format by default, and can't read key offsets.
pub static V0_1_1: Release = Release::new("0.1.1", "11a998830632");

/// The last release without tenants, rider sections and the failure ledger.
pub static V0_1_2: Release = Release::new("0.1.2", "9a7e50c03676");

/// The last release without pipelined outputs and lineages.
pub static V0_1_3: Release = Release::new("0.1.3", "b67b03d29b9b");

/// The first release with pipelined outputs and lineages.
pub static V0_1_4: Release = Release::new("0.1.4", "ed63c0446457");

/// The first release with topic ids in dead letters, and origins in replays.
pub static V0_1_5: Release = Release::new("0.1.5", "00cda36a3b0f");

/// The first release with state descriptors and `keyway.replay`.
pub static V0_1_6: Release = Release::new("0.1.6", "82171aede6d8");

/// The first release with the short form of state descriptors, and the receipts' schema 3.
pub static V0_1_7: Release = Release::new("0.1.7", "6bbb6edf4d8b");

/// The last release.
pub static LAST: &Release = &V0_1_7;

/// The last two releases, which are the only ones that tests of the part `upgrade` may use.
pub static RECENT: [&Release; 2] = [&V0_1_6, &V0_1_7];

/// The releases before those, oldest first. Their tests are in the part `legacy`.
pub static LEGACY: [&Release; 5] = [&V0_1_1, &V0_1_2, &V0_1_3, &V0_1_4, &V0_1_5];

impl Release {
    const fn new(version: &'static str, commit: &'static str) -> Self {
        Self {
            version,
            commit,
            command: OnceLock::new(),
        }
    }

    /// Returns the path of the release's command. The first call in a target directory builds it.
    ///
    /// # Panics
    /// If the clone lacks the release's commit, or the build fails.
    pub fn keyway(&self) -> &Path {
        self.command.get_or_init(|| {
            if let Some(folder) = env::var_os(COMMANDS_ENV_VAR) {
                return Path::new(&folder).join(format!("keyway-{}", self.version));
            }
            self.program(("cli", "src/main.rs"), "keyway")
        })
    }

    /// Returns the path of the release's `keyway-bench`, which is built like [`Self::keyway`].
    pub fn bench(&self) -> PathBuf {
        self.program(("bench", "src/main.rs"), "keyway-bench")
    }

    /// Returns the path of the release's `fault-member`, which can run a fold.
    pub fn fault_member(&self) -> PathBuf {
        self.program(("tests", "faults/member/main.rs"), "fault-member")
    }

    /// Returns the path of the release's service with receipts and sqlx.
    pub fn sqlx_payments(&self) -> PathBuf {
        self.program(("examples/postgres", "sqlx/main.rs"), "sqlx-payments")
    }

    /// Returns the path of today's `policy-runner`, built against the release.
    pub fn policy_runner(&self) -> PathBuf {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("policy/runner");
        let files = fs::read_dir(&folder).expect("the runner's folder");
        let sources = files.map(|file| fs::read(file?.path()));
        let sources: io::Result<BTreeSet<_>> = sources.collect();
        // A change to the sources needs a new build.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = hasher.hash_one(sources.expect("the runner's sources"));
        let main = folder.join("main.rs").display().to_string();
        self.program(("tests", &main), &format!("policy-runner-{hash:x}"))
    }

    /// Returns the release's number, such as `0.1.7`.
    pub fn version(&self) -> &'static str {
        self.version
    }

    /// `source` is a package's folder, and the path of the program's file from there.
    fn program(&self, source: (&str, &str), name: &str) -> PathBuf {
        let name = format!("{name}-{}", self.commit);
        let path = profile_dir().join("examples").join(&name);
        if !path.exists() {
            build(self, source, &name);
        }
        path
    }
}

/// Builds in the current target directory, so that only the release's own crates are compiled.
fn build(release: &Release, (package_dir, main): (&str, &str), name: &str) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let tree = folder.path();
    extract_release(release, tree);
    // With their own version, the crates don't overwrite other artifacts. The manifest of 0.1.1 still says 0.1.0.
    edit_file(&tree.join("Cargo.toml"), |manifest| {
        manifest.replacen(
            "\nversion = \"0.1.0\"",
            &format!("\nversion = \"{}\"", release.version),
            1,
        )
    });
    // Built as an example, the release gets the same dependency features as the tests, and doesn't overwrite the
    // current program.
    edit_file(&tree.join(package_dir).join("Cargo.toml"), |manifest| {
        format!("{manifest}\n[[example]]\nname = \"{name}\"\npath = \"{main}\"\n")
    });
    let unoptimised = ["offsets", "rider", "records", "causal", "core"]
        .map(|name| format!("--config=profile.dev.package.keyway-{name}.opt-level=0"));
    let mut cargo = cargo();
    cargo
        .args(["--features", "keyway-cli/otel", "--example", name])
        .args(unoptimised)
        .current_dir(tree);
    let status = cargo.status().expect("cargo is installed");
    assert!(status.success(), "the build failed: {cargo:?}");
}

fn extract_release(release: &Release, tree: &Path) {
    let (version, commit) = (release.version, release.commit);
    let archive = tree.join("release.tar");
    let git = Command::new("git")
        .args(["archive", commit, "--output"])
        .arg(&archive)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .output()
        .expect("git is installed");
    assert!(
        git.status.success(),
        "this tree lacks commit {commit}. Run `git fetch --unshallow`. For tests, {COMMANDS_ENV_VAR} can also name a \
         folder with a build named keyway-{version}: {}",
        String::from_utf8_lossy(&git.stderr)
    );
    // With the commit's time on the files, cargo would reuse what it has built from later sources of the same version.
    let tar = Command::new("tar")
        .arg("-xmf")
        .arg(archive)
        .current_dir(tree)
        .status();
    assert!(tar.expect("tar is installed").success());
}

fn edit_file(file: &Path, change: impl FnOnce(&str) -> String) {
    let text = fs::read_to_string(file).expect("a file of the release");
    fs::write(file, change(&text)).expect("a writable file");
}
