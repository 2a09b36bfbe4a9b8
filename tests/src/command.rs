//! The `keyway` command as a process.

use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::Value;

use crate::wait;

/// The bound for the effect of a signal. On a healthy machine a signal takes effect at once.
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns the path of the `keyway` command: the one that `KEYWAY_COMMAND` names, or else this workspace's, built with
/// the profile of the running test.
pub fn keyway() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| match env::var_os("KEYWAY_COMMAND") {
        Some(command) => command.into(),
        None => built(&["--bin", "keyway"], "keyway"),
    })
}

/// Returns the path of this crate's example `member`, built like [`keyway`].
pub(crate) fn member() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| built(&["--example", "member"], "examples/member"))
}

/// Returns the path of this crate's example `stream`, the plain loop that `member` is compared with.
pub(crate) fn stream() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| built(&["--example", "stream"], "examples/stream"))
}

/// Runs one of the examples and returns its stdout.
///
/// # Panics
/// If the example fails.
#[track_caller]
pub fn example(name: &str, arguments: &[&str]) -> String {
    let program = built(&["--example", name], &format!("examples/{name}"));
    let output = crate::listeners::output(Command::new(program).args(arguments));
    let output = output.expect("it was built a moment ago");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let complained = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}{complained}");
    said
}

/// Builds `what` and returns its path. Builds the whole workspace, as its tests are built: for one package alone, cargo
/// would compile the dependencies once more with fewer features.
fn built(what: &[&str], place: &str) -> PathBuf {
    // target/<profile>/deps/<test>-..
    let test = env::current_exe().expect("the system knows what runs");
    let profile = test
        .ancestors()
        .nth(2)
        .expect("a test lies in its profile's directory");
    // The check has built everything, and cargo would wait here for the lints that run meanwhile.
    if env::var_os("KEYWAY_CHECK").is_some() {
        return profile.join(place);
    }
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--quiet", "--workspace"])
        .args(what)
        .args(profile.ends_with("release").then_some("--release"))
        .arg("--target-dir")
        .arg(
            profile
                .parent()
                .expect("a profile's directory lies in the target's"),
        )
        .current_dir(env!("CARGO_MANIFEST_DIR"));
    // What cargo says of this package would have build scripts run again that look at it, and half the tree with them.
    for (name, _) in env::vars_os() {
        let of_package = ["CARGO_MANIFEST_", "CARGO_PKG_"];
        if of_package
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    let status = cargo.status().expect("cargo runs this test");
    assert!(status.success(), "not built: {cargo:?}");
    profile.join(place)
}

/// The result of a command that answers with JSON.
#[derive(Debug)]
pub struct Answered {
    /// The exit code.
    pub code: i32,
    /// The answer on stdout.
    pub json: Value,
    /// The text on stderr.
    pub said: String,
}

/// Runs the command to its end.
///
/// # Panics
/// If a signal kills it, or its answer is not JSON.
pub fn answer(arguments: &[&str]) -> Answered {
    let output = output(arguments);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let code = output.status.code();
    Answered {
        code: code.unwrap_or_else(|| panic!("{arguments:?}: {}\n{said}", output.status)),
        json: serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{arguments:?}: {error}: {output:?}")),
        said,
    }
}

fn output(arguments: &[&str]) -> Output {
    Command::new(keyway())
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("it was built a moment ago")
}

/// Sends a signal to a child process, as `kill -NAME` does.
pub(crate) fn signal(child: &Child, name: &str) {
    let sent = Command::new("kill")
        .args([format!("-{name}"), child.id().to_string()])
        .status()
        .expect("every system has kill");
    assert!(sent.success(), "{name} was not sent: {sent}");
}

/// Stops a child process with SIGSTOP, and waits until it stands still.
pub(crate) fn pause(child: &Child) {
    signal(child, "STOP");
    wait::until("a process that stands still", PATIENCE, || {
        let pid = child.id().to_string();
        let state = Command::new("ps")
            .args(["-o", "stat=", "-p", &pid])
            .output();
        let state = state.expect("every system has ps").stdout;
        state.starts_with(b"T").then_some(())
    });
}

/// A running command. It is killed when dropped.
#[derive(Debug)]
pub struct Running {
    child: Child,
}

impl Running {
    /// Starts the `keyway` command and discards its stdout.
    pub fn start(arguments: &[&str]) -> Running {
        Running::program(keyway(), arguments)
    }

    /// Starts the `keyway` command with its usual log levels. Its stdout and stderr go to a file.
    pub fn logged(arguments: &[&str], file: File) -> Running {
        let mut command = Command::new(keyway());
        command
            .args(arguments)
            .env_remove("RUST_LOG")
            .stdin(Stdio::null());
        command
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file);
        Running {
            child: command.spawn().expect("it was built a moment ago"),
        }
    }

    /// Starts another program of this workspace and discards its stdout.
    pub fn program(path: &Path, arguments: &[&str]) -> Running {
        let child = Command::new(path)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Running { child }
    }

    /// Sends a signal, as `kill -NAME` does.
    pub fn signal(&self, name: &str) {
        signal(&self.child, name);
    }

    /// Stops the process with SIGSTOP, and waits until it stands still.
    pub fn pause(&self) {
        pause(&self.child);
    }

    /// Lets the stopped process continue.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is our child")
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    pub fn kill(mut self) {
        self.child.kill().expect("it is our child");
        self.child.wait().expect("it is our child");
    }

    /// Waits for the end of the process.
    pub fn join(mut self, at_most: Duration) -> ExitStatus {
        wait::until("the end of the command", at_most, || self.ended())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Fails when it has ended, which is as good.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
