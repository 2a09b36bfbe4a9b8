//! Shared code of the commands that query a cluster: connection options, admin clients and error reporting.

pub(crate) mod compaction;
pub(crate) mod groups;
pub(crate) mod members;
pub(crate) mod monitor;
pub(crate) mod polling;
pub(crate) mod position;
pub(crate) mod retention;
pub(crate) mod status;
pub(crate) mod topic_ids;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use keyway::group::{Group, GroupError, OpenTransactions};
use serde::Serialize;

use crate::login::{Connection, Login};
use crate::options::sources::ServiceSettings;
use crate::output::error::CliError;
use crate::output::log::print_error;
use crate::output::{NamedError, exit, print_json};
use crate::parse;
use crate::properties::{self, BROKERS, GROUP, Properties};

/// The `group.id` of the admin client for cluster-wide queries. The group has no members and no commits.
const ADMIN_GROUP: &str = "keyway-viewer";

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Options that select the cluster and the consumer group.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    #[command(flatten)]
    cluster_args: ClusterArgs,

    /// Consumer group
    #[arg(long, short_alias = 'G', display_order = 0)]
    group: Option<String>,
}

/// Options for connecting to the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct ClusterArgs {
    /// Read the brokers, the login and the group from the TOML file of "keyway run". Its KEYWAY_* variables apply too,
    /// and these options override both
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Bootstrap brokers
    #[arg(long, value_name = "HOST:PORT,..", short_alias = 'b', aliases = ["bootstrap-server", "bootstrap-servers"])]
    brokers: Option<String>,

    /// Timeout of each request to the cluster [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout)]
    timeout: Option<Duration>,

    #[command(flatten)]
    properties: Properties,

    #[command(flatten)]
    login: Login,
}

impl Target {
    pub(crate) fn timeout(&self) -> Duration {
        self.cluster_args.timeout()
    }

    /// Returns true if `--group` is given.
    pub(crate) fn has_group(&self) -> bool {
        self.group.is_some()
    }

    /// Returns true if `--timeout` is given.
    pub(crate) fn has_timeout(&self) -> bool {
        self.cluster_args.timeout.is_some()
    }

    /// Returns the dead-letter topic in the service's file or variables.
    pub(crate) fn dead_letter_topic(&self) -> Result<Option<String>, CliError> {
        Ok(self.cluster_args.service_settings()?.dead_letter_topic)
    }

    /// Opens the group given in the options, or `default_group` if there is none.
    pub(crate) fn open(
        &self,
        default_group: Option<&str>,
        transactions: OpenTransactions,
    ) -> Result<Group, CommandError> {
        Ok(self
            .connection(default_group)?
            .open(self.timeout(), transactions)?)
    }

    /// Opens `group`, ignoring the group given in the options.
    pub(crate) fn open_named(
        &self,
        group: &str,
        transactions: OpenTransactions,
    ) -> Result<Group, CommandError> {
        Ok(self
            .connection_named(group)?
            .open(self.timeout(), transactions)?)
    }

    /// Returns the connection for `group`, ignoring the group given in the options.
    pub(crate) fn connection_named(&self, group: &str) -> Result<Connection, CommandError> {
        Ok(self.connection(Some(group))?.with_group(group))
    }

    /// Returns the connection for the group given in the options, or for `default_group` if there is none.
    pub(crate) fn connection(
        &self,
        default_group: Option<&str>,
    ) -> Result<Connection, CommandError> {
        self.cluster_args
            .connection(self.group.as_deref(), default_group)
    }
}

impl ClusterArgs {
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    fn service_settings(&self) -> Result<ServiceSettings, CliError> {
        ServiceSettings::read(self.file.as_deref())
    }

    /// Reads the client properties once, for querying many groups.
    pub(crate) fn admin_clients(&self) -> Result<AdminClients, CommandError> {
        Ok(AdminClients {
            connection: self.connection(Some(ADMIN_GROUP), None)?,
            timeout: self.timeout(),
        })
    }

    fn connection(
        &self,
        group: Option<&str>,
        default_group: Option<&str>,
    ) -> Result<Connection, CommandError> {
        let ServiceSettings {
            mut client,
            group: service_group,
            login,
            ..
        } = self.service_settings()?;
        // A command with a default group must not use the service's.
        if let Some(name) = default_group.or(service_group.as_deref()) {
            client.set(GROUP, name);
        }
        self.properties.set(&mut client)?;
        // These commands read only the offsets that they are given.
        client.remove(properties::START);
        for (property, option) in [(BROKERS, self.brokers.as_deref()), (GROUP, group)] {
            if let Some(value) = option {
                client.set(property, value);
            }
        }
        let connection = self.login.or(&login).connection(client)?;
        properties::require_brokers_and_group(&connection.client)?;
        Ok(connection)
    }
}

/// Opens read-only admin clients with the same properties.
pub(crate) struct AdminClients {
    connection: Connection,
    timeout: Duration,
}

impl AdminClients {
    /// Opens a client for cluster-wide queries.
    pub(crate) fn cluster(&self) -> Result<Group, GroupError> {
        self.group(ADMIN_GROUP)
    }

    pub(crate) fn group(&self, name: &str) -> Result<Group, GroupError> {
        self.connection
            .with_group(name)
            .open(self.timeout, OpenTransactions::LookPast)
    }
}

/// The reason why a command produced no result.
pub(crate) enum CommandError {
    Options(CliError),
    Group(GroupError),
    /// The cluster has no such group, topic or record.
    NotFound {
        name: &'static str,
        error: String,
    },
    /// The operation is not possible in the current state of the group or topic.
    Rejected {
        name: &'static str,
        error: CliError,
    },
    /// The result could not be written to stdout.
    Stdout(io::Error),
}

impl CommandError {
    pub(crate) fn no_such_topic(topic: &str) -> Self {
        Self::NotFound {
            name: "no_such_topic",
            error: format!(
                "topic {topic} does not exist, or this client is not authorized to access it"
            ),
        }
    }

    /// Returns the error for a group without commits. `suffix` is appended to the message.
    pub(crate) fn nothing_committed(group: &Group, suffix: &str) -> Self {
        Self::NotFound {
            name: "nothing_committed",
            error: format!("group {} has committed nothing{suffix}", group.id()),
        }
    }
}

impl From<CliError> for CommandError {
    fn from(cli_error: CliError) -> Self {
        Self::Options(cli_error)
    }
}

impl From<GroupError> for CommandError {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}

impl From<io::Error> for CommandError {
    fn from(error: io::Error) -> Self {
        Self::Stdout(error)
    }
}

/// Returns the command's exit code. An error is reported on stderr, and with `json` also on stdout.
pub(crate) fn finish_command(result: Result<ExitCode, CommandError>, json: bool) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(CommandError::Options(cli_error)) => {
            print_json_error("bad_input", &cli_error, json);
            cli_error.report()
        }
        Err(CommandError::Group(error)) => {
            let message = error.to_string();
            let classify = match error {
                GroupError::Config(_) | GroupError::Client(_) => CliError::BadInput,
                _ => CliError::Failed,
            };
            report_error(error.name(), classify(message), json)
        }
        Err(CommandError::NotFound { name, error }) => {
            report_error(name, CliError::Failed(error), json)
        }
        Err(CommandError::Rejected { name, error }) => report_error(name, error, json),
        Err(CommandError::Stdout(error)) => {
            if error.kind() != io::ErrorKind::BrokenPipe {
                print_error(format!("stdout can't be written: {error}"));
            }
            exit::negative()
        }
    }
}

/// Reports an error on one line, since it may name a group or a topic.
fn report_error(name: &'static str, cli_error: CliError, json: bool) -> ExitCode {
    print_json_error(name, &cli_error, json);
    print_error(cli_error.message());
    cli_error.exit_code()
}

fn print_json_error(name: &'static str, cli_error: &CliError, json: bool) {
    #[derive(Serialize)]
    struct ErrorOutput {
        error: NamedError,
    }
    if json {
        let error = NamedError::new(name, cli_error.message());
        // The error is on stderr too, so a failure here does not matter.
        let _ = print_json(&ErrorOutput { error });
    }
}
