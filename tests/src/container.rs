//! The `keyway` command in a container, made by the recipe at the root. The test chooses the certificate that the
//! container's system trusts.
//!
//! ```text
//!   base image    a loader and a few libraries of this machine, nothing else
//!   + Containerfile, up to the stage `runtime`
//!   + the command that the tests have built, mounted where the recipe copies its own
//!   + the test's certificate, mounted where the system's are
//! ```
//! So nothing is pulled, and nothing is built twice. Only the recipe's stage `build` is left out. To test an image with
//! all stages, name it in `KEYWAY_IMAGE`.

use std::env;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use tempfile::NamedTempFile;

use crate::cluster::{Way, leftovers, unique};
use crate::command::keyway;

/// The variable that names an image built from the recipe.
const BUILT: &str = "KEYWAY_IMAGE";

/// The place of the certificate store on most systems, Debian and the recipe's own base included.
const STORE: &str = "/etc/ssl/certs/ca-certificates.crt";

const RECIPE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../Containerfile");

/// An image, with the certificate that its containers trust.
#[derive(Debug)]
pub struct Image {
    name: String,
    /// The mounts, each as `outside:inside`.
    mounts: Vec<String>,
    /// The file of the certificate. It is deleted when dropped.
    _store: NamedTempFile,
}

impl Image {
    /// Makes the image. `authority` is a certificate in PEM.
    ///
    /// # Errors
    /// Names what is missing if the machine has no Docker engine.
    ///
    /// # Panics
    /// If Docker fails to build what the recipe describes.
    pub fn that_trusts(authority: &str) -> Result<Image, String> {
        if !cfg!(target_os = "linux") {
            return Err(
                "containers run what is built for Linux, and the command here is not".into(),
            );
        }
        Way::Docker.possible()?;
        let mut store = NamedTempFile::new().expect("temporary files can be written");
        store
            .write_all(authority.as_bytes())
            .and_then(|()| fs::set_permissions(store.path(), Permissions::from_mode(0o644)))
            .expect("temporary files can be written");
        let mut mounts = vec![format!("{}:{STORE}:ro", store.path().display())];
        let name = env::var(BUILT).unwrap_or_else(|_| {
            mounts.push(format!("{}:/usr/local/bin/keyway:ro", keyway().display()));
            Image::without_command()
        });
        Ok(Image {
            name,
            mounts,
            _store: store,
        })
    }

    /// Builds the recipe's last stage without the command that it would copy. Returns the image's name.
    fn without_command() -> String {
        let [base, name] = ["keyway-base", "keyway"].map(unique);
        // The later one first: it stands on the other.
        for image in [&name, &base] {
            leftovers::image(image);
        }
        let tree = tempfile::tempdir().expect("temporary files can be written");
        fill(tree.path());
        let mut tar = Command::new("tar")
            .args(["--owner=0", "--group=0", "-c", "-C"])
            .arg(tree.path())
            .arg(".")
            .stdout(Stdio::piped())
            .spawn()
            .expect("every system has tar");
        let packed = tar.stdout.take().expect("it is piped");
        done(
            Command::new("docker")
                .args(["import", "-", &base])
                .stdin(packed),
        );
        tar.wait().expect("it is our child");
        let recipe = fs::File::open(RECIPE).expect("the recipe stands at the root");
        let base = format!("BASE_IMAGE={base}");
        done(
            Command::new("docker")
                .args(["build", "--target", "runtime", "--build-arg", &base])
                .args(["--tag", &name, "-"])
                .stdin(recipe),
        );
        name
    }

    /// Returns the command with these arguments, ready to run in the host's network, where the tests' clusters are.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.named(&unique("keyway-run"), arguments)
    }

    fn named(&self, container: &str, arguments: &[&str]) -> Command {
        leftovers::container(container);
        let mut command = Command::new("docker");
        command.args(["run", "--name", container, "--network", "host"]);
        // In the host's network, the image's default would be open to other machines.
        command.args(["--env", "KEYWAY_HTTP=127.0.0.1:0"]);
        for mount in &self.mounts {
            command.args(["--volume", mount]);
        }
        command.arg(&self.name).args(arguments).stdin(Stdio::null());
        command
    }

    /// Starts the command and leaves it running.
    pub fn start(&self, arguments: &[&str]) -> Contained {
        let name = unique("keyway-run");
        let client = self
            .named(&name, arguments)
            .stdout(Stdio::null())
            .spawn()
            .expect("docker ran before");
        Contained { name, client }
    }
}

/// A command that runs in a container.
#[derive(Debug)]
pub struct Contained {
    name: String,
    client: Child,
}

impl Contained {
    /// Ends the command as `docker stop` does by default: with SIGTERM, and with SIGKILL ten seconds later. Returns the
    /// exit status and the text on stdout.
    pub fn stop_by_default(mut self) -> (ExitStatus, String) {
        done(Command::new("docker").args(["stop", &self.name]));
        let status = self.client.wait().expect("it is our child");
        let output = done(Command::new("docker").args(["logs", &self.name]));
        (status, String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the user that the command runs as.
    pub fn user(&self) -> String {
        let format = "{{.Config.User}}";
        let output = done(Command::new("docker").args(["inspect", "--format", format, &self.name]));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

/// Runs a command that has to succeed.
fn done(command: &mut Command) -> Output {
    let output = command.output().expect("docker ran before");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {said}");
    output
}

/// Fills a directory with the parts of a system that the command needs.
fn fill(root: &Path) {
    for library in libraries() {
        let place = root.join(library.strip_prefix("/").unwrap_or(&library));
        fs::create_dir_all(place.parent().expect("a library lies somewhere"))
            .and_then(|()| fs::copy(&library, &place))
            .and_then(|_| fs::set_permissions(&place, Permissions::from_mode(0o755)))
            .unwrap_or_else(|error| panic!("{}: {error}", place.display()));
    }
}

/// Returns the loader, and the libraries that it finds for the command.
fn libraries() -> Vec<PathBuf> {
    let output = done(Command::new("ldd").arg(keyway()));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.split_whitespace()
        .filter(|word| word.starts_with('/'))
        .map(PathBuf::from)
        .collect()
}

/// Reports on stderr which part of a test can't run on this machine. libtest does not capture this text.
pub fn left_out(what: &str, missing: &str) {
    // A closed stderr is no reason to fail a test.
    let _ = writeln!(std::io::stderr(), "keyway-tests: {what}: {missing}");
}
