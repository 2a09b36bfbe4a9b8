//! A real PostgreSQL server on loopback: a container if its image is already on the Docker engine, and otherwise a process
//! from the system's package. Either is removed when the test process exits, even if that is killed.

mod pooler;

use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;
use std::{env, fs};

use testcontainers::core::ContainerPort;
use testcontainers::runners::SyncRunner as _;
use testcontainers::{Container, GenericImage, ImageExt as _};

pub use self::pooler::PgBouncer;
use crate::cluster::docker::bind_to_loopback;
use crate::cluster::{cleanup, ports, unique};
use crate::wait;

const DEFAULT_IMAGE: &str = "postgres:17";
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Enough for all tests at once.
const MAX_CONNECTIONS: &str = "--max_connections=600";

/// SCRAM takes a client's debug build too long.
const AUTH_METHOD: &str = "password";

/// The user and group that run the server in place of root, which PostgreSQL rejects.
const NOBODY: u32 = 65_534;

/// Waits until its stdin closes. Its arguments are `pg_ctl` and the server's folder.
const CLEANUP_SCRIPT: &str = r#"read -r _; "$0" stop -D data -m immediate; rm -rf "$1""#;

/// A running server, which stops when dropped. Start and drop it outside of a tokio runtime.
pub struct Postgres {
    port: u16,
    password: String,
    backend: Backend,
}

enum Backend {
    Container(Box<Container<GenericImage>>),
    Process(Process),
}

impl Postgres {
    /// Returns the server that all tests of this process share.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Postgres> = OnceLock::new();
        SHARED.get_or_init(Self::dedicated)
    }

    /// Starts a server that a test may crash.
    ///
    /// # Panics
    /// If neither backend is available. The message names what is missing.
    pub fn dedicated() -> Self {
        Self::create(true)
    }

    /// Starts a server that can have a [replica](Postgres::replica) and be [dumped](Postgres::dump). It is never a container.
    pub fn primary() -> Self {
        assert!(
            find_programs().is_some(),
            "this test needs PostgreSQL's server programs (Debian: postgresql)"
        );
        Self::create(false)
    }

    fn create(may_be_container: bool) -> Self {
        let port = ports::free(1)[0];
        let password = format!("{:016x}", RandomState::new().hash_one(port));
        let image = env::var("KEYWAY_POSTGRES_IMAGE").unwrap_or_else(|_| DEFAULT_IMAGE.into());
        let backend = if may_be_container && docker(&["image", "inspect", &image]).is_ok() {
            Backend::Container(Box::new(container(&image, port, &password)))
        } else if let Some(programs) = find_programs() {
            let process = Process::create(programs, &password);
            let options =
                format!("-U postgres --pwfile=password -A {AUTH_METHOD} -E UTF8 --no-sync");
            process.run("initdb", &Vec::from_iter(options.split(' ')));
            Backend::Process(process)
        } else {
            panic!(
                "no PostgreSQL to test against. Either of these is enough:\n  \
                 a Docker engine with the image: docker pull {image}\n  \
                 initdb and pg_ctl, on the path or in /usr/lib/postgresql: ./check --install extended"
            )
        };
        let server = Self {
            port,
            password,
            backend,
        };
        server.start();
        server
    }

    /// Starts a streaming replica.
    #[must_use]
    pub fn replica(&self) -> Self {
        let process = Process::create(self.process().programs.clone(), &self.password);
        process.run(
            "pg_basebackup",
            &["-R", "-c", "fast", "--no-sync", "-d", &self.url(self.port)],
        );
        let replica = Self {
            port: ports::free(1)[0],
            password: self.password.clone(),
            backend: Backend::Process(process),
        };
        replica.start();
        replica
    }

    /// Promotes this stopped replica, on the port of its stopped primary.
    pub fn take_over(&mut self, primary: &Self) {
        self.port = primary.port;
        self.start();
        self.process().run("pg_ctl", &["promote"]);
    }

    /// Takes a base backup. Returns a function that restarts the server from it, with the same timeline and identifiers.
    pub fn base_backup(&self) -> impl FnOnce() {
        let backup = Process::create(self.process().programs.clone(), &self.password);
        backup.run(
            "pg_basebackup",
            &["-c", "fast", "--no-sync", "-d", &self.url(self.port)],
        );
        move || {
            self.crash();
            let data = self.process().folder.join("data");
            fs::remove_dir_all(&data).expect("the server's folder");
            fs::rename(backup.folder.join("data"), data).expect("the backup");
            drop(backup);
            self.start();
        }
    }

    /// Dumps the database. Returns a function that replaces its contents with the dump.
    pub fn dump(&self) -> impl FnOnce() {
        let (process, url) = (self.process(), self.url(self.port));
        let tool = move |name: &str, arguments: [&str; 2]| {
            let mut command = unprivileged(&process.programs.join(name), &process.folder);
            run(command.args(["-d", &url]).args(arguments)).expect(name);
        };
        tool("pg_dump", ["-Fc", "--file=dump"]);
        move || tool("pg_restore", ["--clean", "dump"])
    }

    fn process(&self) -> &Process {
        match &self.backend {
            Backend::Process(process) => process,
            Backend::Container(_) => panic!("start this server with Postgres::primary"),
        }
    }

    /// Returns the server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the superuser's password.
    pub fn password(&self) -> &str {
        &self.password
    }

    /// Returns the superuser's URL. The port is the server's own, or that of a proxy for it.
    pub fn url(&self, port: u16) -> String {
        format!(
            "postgres://postgres:{}@127.0.0.1:{port}/postgres",
            self.password
        )
    }

    /// Stops the server without a checkpoint. Its storage stays.
    pub fn crash(&self) {
        match &self.backend {
            Backend::Container(container) => {
                docker(&["kill", container.id()]).expect("the container runs");
            }
            Backend::Process(process) => process.run("pg_ctl", &["stop", "-m", "immediate"]),
        }
    }

    /// Starts the server after a crash, and waits until it accepts connections.
    pub fn start(&self) {
        match &self.backend {
            Backend::Container(container) => {
                docker(&["start", container.id()]).expect("the container exists");
                // Over TCP, since the image first runs a temporary server on a Unix socket.
                wait::until("PostgreSQL to start", STARTUP_TIMEOUT, || {
                    docker(&["exec", container.id(), "pg_isready", "-h", "127.0.0.1"]).ok()
                });
            }
            Backend::Process(process) => {
                let options = format!("-h 127.0.0.1 -p {} -k '' {MAX_CONNECTIONS}", self.port);
                let timeout = format!("--timeout={}", STARTUP_TIMEOUT.as_secs());
                process.run("pg_ctl", &["start", "-l", "log", &timeout, "-o", &options]);
            }
        }
    }
}

fn container(image: &str, port: u16, password: &str) -> Container<GenericImage> {
    let (image, tag) = image.rsplit_once(':').unwrap_or((image, "latest"));
    let name = unique("keyway-postgres");
    cleanup::container(&name);
    GenericImage::new(image, tag)
        .with_container_name(name)
        .with_mapped_port(port, ContainerPort::Tcp(5432))
        .with_host_config_modifier(bind_to_loopback)
        .with_env_var("POSTGRES_PASSWORD", password)
        .with_env_var("POSTGRES_HOST_AUTH_METHOD", AUTH_METHOD)
        .with_cmd(["postgres", MAX_CONNECTIONS])
        .start()
        .expect("the PostgreSQL container starts")
}

/// Returns the folder of the server's programs. Debian keeps them off the path.
fn find_programs() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let has_server = |folder: &PathBuf| folder.join("initdb").is_file();
    // The path may have links to only some of them.
    let resolve = |folder: PathBuf| {
        Some(
            folder
                .join("initdb")
                .canonicalize()
                .ok()?
                .parent()?
                .to_owned(),
        )
    };
    env::split_paths(&path).find_map(resolve).or_else(|| {
        let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
        let folders = versions.map(|version| version.path().join("bin"));
        folders.filter(has_server).max()
    })
}

struct Process {
    programs: PathBuf,
    folder: PathBuf,
    cleaner: Child,
}

impl Process {
    fn create(programs: PathBuf, password: &str) -> Self {
        let folder = env::temp_dir().join(unique("keyway-postgres"));
        let create = r#"umask 077 && mkdir "$0" && echo "$PASSWORD" >"$0/password""#;
        let mut shell = unprivileged("sh".as_ref(), "/".as_ref());
        shell.env("PASSWORD", password);
        run(shell.args(["-c", create]).arg(&folder)).expect("every user may write to TMPDIR");
        let cleaner = unprivileged("sh".as_ref(), &folder)
            .args(["-c", CLEANUP_SCRIPT])
            .args([&programs.join("pg_ctl"), &folder])
            // Out of the reach of Ctrl-C.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("sh is installed");
        Self {
            programs,
            folder,
            cleaner,
        }
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let mut command = unprivileged(&self.programs.join(program), &self.folder);
        if let Err(error) = run(command.args(arguments).args(["-D", "data"])) {
            let log = fs::read_to_string(self.folder.join("log")).unwrap_or_default();
            panic!("{program}: {error}\n{log}");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This closes its stdin first. Nothing can be done about an error here.
        let _ = self.cleaner.wait();
    }
}

fn unprivileged(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder).env("LC_ALL", "C");
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

fn docker(arguments: &[&str]) -> Result<(), String> {
    run(Command::new("docker").args(arguments))
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).into_owned())
}
