//! Builds the Java projects of `tests/java` with Maven, once for all test processes.
//!
//! The output goes to Cargo's target directory, next to a `stamp` file that holds the sources it was built from. While
//! that file matches the sources, nothing is rebuilt. One process builds, and the others wait for it.

pub(crate) mod lock;

use std::env;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A Maven project under `tests/java`.
#[derive(Debug)]
pub struct Project {
    name: &'static str,
    /// The goals to run.
    goals: &'static [&'static str],
    /// The files that the result depends on.
    sources: &'static [&'static str],
}

/// The jars of an Apache Kafka broker.
pub const BROKER: Project = Project {
    name: "broker",
    goals: &["dependency:copy-dependencies"],
    sources: &["pom.xml"],
};

/// Java's Parallel Consumer behind a small command line.
pub const INTEROP: Project = Project {
    name: "interop",
    goals: &["compile", "dependency:copy-dependencies"],
    sources: &[
        "pom.xml",
        "src/main/java/keyway/interop/PeerConsumer.java",
        "src/main/java/keyway/interop/Contender.java",
    ],
};

/// Apicurio Registry, unpacked.
pub const REGISTRY: Project = Project {
    name: "registry",
    goals: &["dependency:unpack-dependencies"],
    sources: &["pom.xml"],
};

impl Project {
    /// Returns the folder of the sources.
    pub fn directory(&self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("java")
            .join(self.name)
    }
}

/// Checks that a JDK and Maven are installed.
///
/// # Errors
/// If a tool is missing. The error names the tool.
pub fn available() -> Result<(), String> {
    let runs = |name: &str, flag: &str| {
        let output = Command::new(program(name))
            .arg(flag)
            .stdin(Stdio::null())
            .output();
        match output {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(format!(
                "`{name} {flag}`: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )),
            Err(error) => Err(format!("failed to run `{name}`: {error}")),
        }
    };
    runs("java", "-version")?;
    runs("javac", "-version").map_err(|why| format!("a JDK is needed, not only a JRE: {why}"))?;
    runs("mvn", "-version")
}

/// Returns the path of a program of the JDK that `JAVA_HOME` names, or else of the one on the path. `mvn` always comes
/// from the path.
pub fn program(name: &str) -> PathBuf {
    env::var_os("JAVA_HOME")
        .map(|home| PathBuf::from(home).join("bin").join(name))
        .filter(|program| program.is_file())
        .unwrap_or_else(|| name.into())
}

/// Builds the project if needed. Returns the directory with the result: the jars in `libs/`, the project's own classes
/// in `classes/`.
///
/// # Panics
/// If the build fails. The message includes Maven's output.
pub fn built(project: &Project) -> PathBuf {
    built_into(project.name, project, &[])
}

/// Like [`built`], for another version of the broker, without its tools.
pub(crate) fn built_broker(version: &str) -> PathBuf {
    let options = [format!("-Dkafka.version={version}"), "-P!tools".to_owned()];
    built_into(&format!("broker-{version}"), &BROKER, &options)
}

fn built_into(folder: &str, project: &Project, options: &[String]) -> PathBuf {
    let out = crate::command::target_dir()
        .join("keyway-java")
        .join(folder);
    fs::create_dir_all(&out)
        .unwrap_or_else(|error| panic!("{} can't be created: {error}", out.display()));
    // One lock for all projects, since Maven's local repository doesn't support concurrent writers.
    let _one_at_a_time = lock::exclusive(&out.with_file_name("lock"));
    let wanted = sources(project);
    let stamp = out.join("stamp");
    if fs::read_to_string(&stamp).is_ok_and(|stamp| stamp == wanted) {
        return out;
    }
    if let Err(missing) = available() {
        panic!("tests/java/{} can't be built: {missing}", project.name);
    }
    maven(project, options, &out);
    fs::write(&stamp, wanted)
        .unwrap_or_else(|error| panic!("{} can't be written: {error}", stamp.display()));
    out
}

/// Returns the command for a class of `INTEROP` on a JVM with these flags, building it if needed. The program exits
/// when its stdin closes, so it never outlives its parent.
pub fn interop(class: &str, flags: &[&str]) -> Command {
    let built = built(&INTEROP);
    let class_path = env::join_paths([built.join("classes"), built.join("libs").join("*")]);
    let mut command = Command::new(program("java"));
    command
        .args(flags)
        .arg("-cp")
        .arg(class_path.expect("a path without a colon"))
        .arg(format!("keyway.interop.{class}"))
        .process_group(0)
        .stdin(Stdio::piped());
    command
}

fn maven(project: &Project, options: &[String], out: &Path) {
    let mut maven = Command::new(program("mvn"));
    maven
        .args(["-q", "-B", "-f"])
        .arg(project.directory().join("pom.xml"))
        .args(options)
        .args(project.goals);
    maven.arg(format!("-Dbuilt={}", out.display()));
    maven.arg(format!("-DoutputDirectory={}", out.join("libs").display()));
    let output = maven
        .stdin(Stdio::null())
        .output()
        .expect("Maven is installed");
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "Maven failed on tests/java/{}:\n{}",
        project.name,
        String::from_utf8_lossy(&text)
    );
}

fn sources(project: &Project) -> String {
    let read = |name: &&str| {
        let file = project.directory().join(name);
        fs::read_to_string(&file)
            .unwrap_or_else(|error| panic!("{} can't be read: {error}", file.display()))
    };
    project.sources.iter().map(read).collect()
}
