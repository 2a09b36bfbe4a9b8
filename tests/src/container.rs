//! The `keyway` command in a container, built from the root `Containerfile`. The test chooses the certificate that the
//! container's system trusts.
//!
//! ```text
//!   base image    a loader and a few libraries of this machine, nothing else
//!   + Containerfile, up to the stage `runtime`
//!   + the command that the tests have built, mounted where the Containerfile copies its own
//!   + the test's certificate, mounted where the system's are
//! ```
//! So nothing is pulled, and nothing is built twice. Only the `build` stage is skipped. To test an image with all
//! stages, name it in `KEYWAY_IMAGE`.

use std::env;
use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use tempfile::NamedTempFile;

use crate::cluster::{Backend, cleanup, unique};
use crate::command::keyway;

/// The environment variable that names an image built from the `Containerfile`.
const IMAGE_ENV_VAR: &str = "KEYWAY_IMAGE";

/// The path of the CA bundle on most systems, including Debian and the `Containerfile`'s base image.
const CA_BUNDLE_PATH: &str = "/etc/ssl/certs/ca-certificates.crt";

const CONTAINERFILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../Containerfile");

/// An image, with the certificate that its containers trust.
#[derive(Debug)]
pub struct Image {
    name: String,
    /// The mounts, each as `host:container`.
    mounts: Vec<String>,
    /// The file of the certificate. It is deleted when dropped.
    _store: NamedTempFile,
}

impl Image {
    /// Builds the image. `authority` is a certificate in PEM.
    ///
    /// # Errors
    /// If the machine has no Docker engine. The error names what is missing.
    ///
    /// # Panics
    /// If the Docker build fails.
    pub fn trusting(authority: &str) -> Result<Image, String> {
        if !cfg!(target_os = "linux") {
            return Err("containers need a Linux build of the command".into());
        }
        Backend::Docker.check_available()?;
        let mut store = NamedTempFile::new().expect("temporary files can be written");
        store
            .write_all(authority.as_bytes())
            .and_then(|()| fs::set_permissions(store.path(), Permissions::from_mode(0o644)))
            .expect("temporary files can be written");
        let mut mounts = vec![format!("{}:{CA_BUNDLE_PATH}:ro", store.path().display())];
        let name = env::var(IMAGE_ENV_VAR).unwrap_or_else(|_| {
            mounts.push(format!("{}:/usr/local/bin/keyway:ro", keyway().display()));
            Image::without_command()
        });
        Ok(Image {
            name,
            mounts,
            _store: store,
        })
    }

    /// Builds the `Containerfile`'s last stage without the command that it would copy. Returns the image's name.
    fn without_command() -> String {
        let [base, name] = ["keyway-base", "keyway"].map(unique);
        // The derived image is removed first, since it depends on the base.
        for image in [&name, &base] {
            cleanup::image(image);
        }
        let tree = tempfile::tempdir().expect("temporary files can be written");
        copy_shared_libraries(tree.path());
        let mut tar = Command::new("tar")
            .args(["--owner=0", "--group=0", "-c", "-C"])
            .arg(tree.path())
            .arg(".")
            .stdout(Stdio::piped())
            .spawn()
            .expect("tar is installed");
        let packed = tar.stdout.take().expect("the stream is piped");
        run_checked(
            Command::new("docker")
                .args(["import", "-", &base])
                .stdin(packed),
        );
        tar.wait().expect("the child process is accessible");
        let containerfile =
            fs::File::open(CONTAINERFILE).expect("the Containerfile is at the root");
        let base = format!("BASE_IMAGE={base}");
        run_checked(
            Command::new("docker")
                .args(["build", "--target", "runtime", "--build-arg", &base])
                .args(["--tag", &name, "-"])
                .stdin(containerfile),
        );
        name
    }

    /// Returns the command with these arguments, ready to run in the host's network, where the tests' clusters are.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.named(&unique("keyway-run"), arguments)
    }

    fn named(&self, container: &str, arguments: &[&str]) -> Command {
        cleanup::container(container);
        let mut command = Command::new("docker");
        command.args(["run", "--name", container, "--network", "host"]);
        // On the host network, the image's default address would be reachable from other machines.
        command.args(["--env", "KEYWAY_HTTP=127.0.0.1:0"]);
        for mount in &self.mounts {
            command.args(["--volume", mount]);
        }
        let arguments = crate::protocol::with_default(arguments);
        command.arg(&self.name).args(arguments).stdin(Stdio::null());
        command
    }

    /// Starts the command and leaves it running.
    pub fn start(&self, arguments: &[&str]) -> RunningContainer {
        let name = unique("keyway-run");
        let client = self
            .named(&name, arguments)
            .stdout(Stdio::null())
            .spawn()
            .expect("docker is installed");
        RunningContainer { name, client }
    }
}

/// A command that runs in a container.
#[derive(Debug)]
pub struct RunningContainer {
    name: String,
    client: Child,
}

impl RunningContainer {
    /// Stops the command as `docker stop` does by default: with SIGTERM, and with SIGKILL ten seconds later. Returns
    /// the exit status and stdout.
    pub fn docker_stop(mut self) -> (ExitStatus, String) {
        run_checked(Command::new("docker").args(["stop", &self.name]));
        let status = self.client.wait().expect("the child process is accessible");
        let output = run_checked(Command::new("docker").args(["logs", &self.name]));
        (status, String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the user that the command runs as.
    pub fn user(&self) -> String {
        let format = "{{.Config.User}}";
        let output =
            run_checked(Command::new("docker").args(["inspect", "--format", format, &self.name]));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

/// Runs a command that has to succeed.
fn run_checked(command: &mut Command) -> Output {
    let output = command.output().expect("docker is installed");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {text}");
    output
}

/// Builds a minimal root filesystem for the command.
fn copy_shared_libraries(root: &Path) {
    // Without its cache the loader finds only the libraries in its default directories.
    let cache = Some(PathBuf::from("/etc/ld.so.cache")).filter(|cache| cache.exists());
    for library in shared_libraries().into_iter().chain(cache) {
        let destination = root.join(library.strip_prefix("/").unwrap_or(&library));
        fs::create_dir_all(
            destination
                .parent()
                .expect("a library has a parent directory"),
        )
        .and_then(|()| fs::copy(&library, &destination))
        .and_then(|_| fs::set_permissions(&destination, Permissions::from_mode(0o755)))
        .unwrap_or_else(|error| panic!("{}: {error}", destination.display()));
    }
}

/// Returns the loader, and the libraries that it finds for the command.
fn shared_libraries() -> Vec<PathBuf> {
    let output = run_checked(Command::new("ldd").arg(keyway()));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.split_whitespace()
        .filter(|word| word.starts_with('/'))
        .map(PathBuf::from)
        .collect()
}

/// Reports on stderr which part of a test can't run on this machine. libtest does not capture this text.
pub fn report_skipped(what: &str, missing: &str) {
    // A closed stderr is no reason to fail a test.
    let _ = writeln!(std::io::stderr(), "keyway-tests: {what}: {missing}");
}
