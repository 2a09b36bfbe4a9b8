//! The `keyway` command as a process.

use std::env;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use serde_json::Value;

use crate::{protocol, wait};

/// The timeout for a signal to take effect. On a healthy machine that is immediate.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of the `keyway` command: the one that `KEYWAY_COMMAND` names, or else this workspace's, built with
/// the profile of the running test.
pub fn keyway() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| match env::var_os("KEYWAY_COMMAND") {
        Some(command) => command.into(),
        None => build_target(&["--bin", "keyway"], "keyway"),
    })
}

/// Returns the path of this crate's example `member`, built like [`keyway()`].
pub(crate) fn member() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build_target(&["--example", "member"], "examples/member"))
}

/// Returns the path of this crate's example `stream`, the plain consumer loop that `member` is compared with.
pub(crate) fn stream() -> &'static Path {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| build_target(&["--example", "stream"], "examples/stream"))
}

/// Returns the path of one of the examples, built like [`keyway()`].
pub fn example_path(name: &str) -> PathBuf {
    build_target(&["--example", name], &format!("examples/{name}"))
}

/// Runs one of the examples and returns its stdout.
///
/// # Panics
/// If the example fails.
#[track_caller]
pub fn example(name: &str, arguments: &[&str]) -> String {
    let output = crate::listeners::output(Command::new(example_path(name)).args(arguments));
    let output = output.expect("the binary was built");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}{stderr}");
    stdout
}

/// Builds the target that the cargo arguments `what` select, and returns its path. Builds the whole workspace, as for
/// the tests: for one package alone, cargo would recompile the dependencies with fewer features.
fn build_target(what: &[&str], relative_path: &str) -> PathBuf {
    // `./check` has already built everything, and cargo would wait here for the lock that the concurrent lints hold.
    if env::var_os("KEYWAY_CHECK").is_none() {
        let mut cargo = cargo();
        cargo.args(what).current_dir(env!("CARGO_MANIFEST_DIR"));
        let status = cargo.status().expect("cargo is installed");
        assert!(status.success(), "the build failed: {cargo:?}");
    }
    profile_dir().join(relative_path)
}

/// Returns `target/<profile>` of the running test or benchmark.
pub(crate) fn profile_dir() -> PathBuf {
    let program = env::current_exe().expect("the program's path");
    profile_dir_of(&program).to_owned()
}

fn profile_dir_of(program: &Path) -> &Path {
    let depth = match program.parent() {
        // A test is in `build/<package>/<hash>/out`.
        Some(folder) if folder.ends_with("out") => 5,
        Some(folder) if folder.ends_with("examples") => 2,
        _ => 1,
    };
    let folder = program.ancestors().nth(depth);
    folder.expect("a program is inside its profile directory")
}

/// Returns cargo's target directory.
pub fn target_dir() -> PathBuf {
    let mut folder = profile_dir();
    folder.pop();
    folder
}

/// Returns `cargo build --workspace` with the profile and the target directory of the running test.
pub fn cargo() -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(["build", "--quiet", "--workspace"])
        .args(profile_dir().ends_with("release").then_some("--release"))
        .arg("--target-dir")
        .arg(target_dir());
    // Inheriting cargo's variables for this package would rerun the build scripts that watch them, and rebuild half the
    // tree.
    remove_variables(&mut cargo, "CARGO_MANIFEST_");
    remove_variables(&mut cargo, "CARGO_PKG_");
    cargo.env_remove("OUT_DIR");
    cargo
}

fn remove_variables(command: &mut Command, prefix: &str) {
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with(prefix) {
            command.env_remove(name);
        }
    }
}

/// Returns a command with the run's default group protocol. The tests' own `KEYWAY_*` variables are removed, since
/// `keyway` would read them as options.
fn command(program: &Path, arguments: &[&str]) -> Command {
    crate::hangup::reset_for_children();
    let mut command = Command::new(program);
    command
        .args(protocol::with_default(arguments))
        .stdin(Stdio::null());
    remove_variables(&mut command, "KEYWAY_");
    command
}

/// The result of a command that prints JSON.
#[derive(Debug)]
pub struct JsonOutput {
    /// The exit code.
    pub code: i32,
    /// The JSON on stdout.
    pub json: Value,
    /// The text on stderr.
    pub stderr: String,
}

/// Runs the command to completion.
///
/// # Panics
/// If a signal kills it, or its output is not JSON.
pub fn run_json(arguments: &[&str]) -> JsonOutput {
    run_json_with(keyway(), arguments)
}

/// Runs another build of the command like [`run_json`].
pub fn run_json_with(program: &Path, arguments: &[&str]) -> JsonOutput {
    let output = command(program, arguments).output();
    let output = output.expect("the binary was built");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let code = output.status.code();
    JsonOutput {
        code: code.unwrap_or_else(|| panic!("{arguments:?}: {}\n{stderr}", output.status)),
        json: serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{arguments:?}: {error}: {output:?}")),
        stderr,
    }
}

/// Sends a signal to a child process, as `kill -NAME` does.
pub(crate) fn signal(child: &Child, name: &str) {
    let sent = Command::new("kill")
        .args([format!("-{name}"), child.id().to_string()])
        .status()
        .expect("kill is installed");
    assert!(sent.success(), "sending SIG{name} failed: {sent}");
}

/// Stops a child process with SIGSTOP, and waits until it is stopped.
pub(crate) fn pause(child: &Child) {
    signal(child, "STOP");
    wait::until("the process to be stopped", WAIT_TIMEOUT, || {
        let pid = child.id().to_string();
        let state = Command::new("ps")
            .args(["-o", "stat=", "-p", &pid])
            .output();
        let state = state.expect("ps is installed").stdout;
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
        Running::program_logged(keyway(), arguments, file)
    }

    /// Starts another build of the command like [`logged`](Self::logged).
    pub fn program_logged(program: &Path, arguments: &[&str], file: File) -> Running {
        let mut command = command(program, arguments);
        command.env_remove("RUST_LOG");
        command
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file);
        Running {
            child: command.spawn().expect("the binary was built"),
        }
    }

    /// Starts another program of this workspace and discards its stdout.
    pub fn program(path: &Path, arguments: &[&str]) -> Running {
        let child = command(path, arguments)
            .stdout(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        Running { child }
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, as `kill -NAME` does.
    pub fn signal(&self, name: &str) {
        signal(&self.child, name);
    }

    /// Stops the process with SIGSTOP, and waits until it is stopped.
    pub fn pause(&self) {
        pause(&self.child);
    }

    /// Lets the stopped process continue.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .expect("the child process is accessible")
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    pub fn kill(mut self) {
        self.child.kill().expect("the child process is accessible");
        self.child.wait().expect("the child process is accessible");
    }

    /// Waits for the process to exit.
    pub fn join(mut self, timeout: Duration) -> ExitStatus {
        wait::until("the command to exit", timeout, || self.ended())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // The kill fails if the process has already exited, which is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
