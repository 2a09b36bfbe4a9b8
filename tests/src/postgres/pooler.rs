//! A real PgBouncer in transaction mode: the program in `KEYWAY_PGBOUNCER`, or else the one on the path.

use std::env;
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};

use super::{Postgres, STARTUP_TIMEOUT};
use crate::cluster::ports;
use crate::wait;

/// Runs PgBouncer until stdin closes, so that it ends with the test process.
const SCRIPT: &str = r#"file=$(mktemp); echo "$SETTINGS" >"$file"; "$0" -q "$file" & read -r _; kill -KILL $!; rm "$file""#;

/// A running pooler, which stops when dropped.
pub struct PgBouncer {
    /// Its port on 127.0.0.1.
    pub port: u16,
    /// True from version 1.21 on.
    pub has_prepared_statements: bool,
    process: Child,
}

impl PgBouncer {
    /// Starts a pooler for one schema of a server, with further lines for its settings.
    pub fn start(server: &Postgres, schema: &str, settings: &str) -> Self {
        let program = env::var("KEYWAY_PGBOUNCER").unwrap_or_else(|_| "pgbouncer".into());
        let output = Command::new(&program).arg("--version").output();
        let version = output
            .expect("PgBouncer is missing: ./check --install receipts")
            .stdout;
        let minor = String::from_utf8_lossy(&version)
            .split('.')
            .nth(1)
            .and_then(|it| it.parse().ok());
        let has_prepared_statements = minor >= Some(21);
        let prepared = if has_prepared_statements {
            "max_prepared_statements = 200"
        } else {
            ""
        };
        // PgBouncer does not run as root.
        let user = if rustix::process::geteuid().is_root() {
            "user = nobody"
        } else {
            ""
        };
        let port = ports::free(1)[0];
        let settings = format!(
            "[databases]\n\
             postgres = host=127.0.0.1 port={} user=postgres password={} connect_query='SET search_path = {schema}'\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n\
             pool_mode = transaction\n{user}\n{prepared}\n{settings}",
            server.port, server.password
        );
        let process = Command::new("sh")
            .args(["-c", SCRIPT, &program])
            .env("SETTINGS", settings)
            .stdin(Stdio::piped())
            .spawn()
            .expect("sh is installed");
        wait::until("PgBouncer to listen", STARTUP_TIMEOUT, || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
        });
        Self {
            port,
            has_prepared_statements,
            process,
        }
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        // This closes its stdin first. Nothing can be done about an error here.
        let _ = self.process.wait();
    }
}
