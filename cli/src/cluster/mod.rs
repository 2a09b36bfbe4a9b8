//! The common part of the commands that look into a cluster: connecting, answering in text or JSON, and telling why
//! there is no answer.

pub(crate) mod pace;
pub(crate) mod standing;
pub(crate) mod table;
pub(crate) mod topic_ids;

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use keyway::ClientConfig;
use keyway::group::{Group, GroupError, OpenTransactions};
use serde::Serialize;

use crate::exit;
use crate::properties::{self, BROKERS, GROUP, Properties};
use crate::refusal::Refusal;
use crate::units;

/// The `group.id` of a client that only asks about the cluster. Nothing is committed for it, and nobody joins it.
const VIEWER: &str = "keyway-viewer";

/// The cluster and the group.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    #[command(flatten)]
    access: Access,

    /// Consumer group
    #[arg(long, short_alias = 'G', display_order = 0)]
    group: Option<String>,
}

/// The cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Access {
    /// Brokers to connect to first
    #[arg(long, value_name = "HOST:PORT,..", short_alias = 'b', aliases = ["bootstrap-server", "bootstrap-servers"])]
    brokers: Option<String>,

    /// Longest wait for each answer of the cluster
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = units::timeout)]
    timeout: Duration,

    #[command(flatten)]
    properties: Properties,
}

impl Target {
    pub(crate) fn timeout(&self) -> Duration {
        self.access.timeout
    }

    /// Opens the named group, or `otherwise` if none is named.
    pub(crate) fn open(
        &self,
        otherwise: Option<&str>,
        transactions: OpenTransactions,
    ) -> Result<Group, Fault> {
        let client = self.client(otherwise)?;
        Ok(Group::open(&client, self.access.timeout, transactions)?)
    }

    /// Opens the group of this name, whatever the options say.
    pub(crate) fn open_named(
        &self,
        group: &str,
        transactions: OpenTransactions,
    ) -> Result<Group, Fault> {
        let client = self.client_named(group)?;
        Ok(Group::open(&client, self.access.timeout, transactions)?)
    }

    /// Returns a client's properties for the group of this name, whatever the options say.
    pub(crate) fn client_named(&self, group: &str) -> Result<ClientConfig, Fault> {
        let mut client = self.client(Some(group))?;
        client.set(GROUP, group);
        Ok(client)
    }

    /// Returns a client's properties for the named group, or for `otherwise` if none is named.
    pub(crate) fn client(&self, otherwise: Option<&str>) -> Result<ClientConfig, Fault> {
        self.access.client(self.group.as_deref(), otherwise)
    }
}

impl Access {
    /// Reads the properties once, for looking at many groups.
    pub(crate) fn viewer(&self) -> Result<Viewer, Fault> {
        Ok(Viewer {
            client: self.client(Some(VIEWER), None)?,
            timeout: self.timeout,
        })
    }

    fn client(&self, group: Option<&str>, otherwise: Option<&str>) -> Result<ClientConfig, Fault> {
        let mut client = ClientConfig::new();
        if let Some(name) = otherwise {
            client.set(GROUP, name);
        }
        self.properties.set(&mut client)?;
        for (property, option) in [(BROKERS, self.brokers.as_deref()), (GROUP, group)] {
            if let Some(value) = option {
                client.set(property, value);
            }
        }
        properties::check_named(&client)?;
        Ok(client)
    }
}

/// Opens clients that only look. librdkafka reads the commits of a client's own group, so each group takes one.
pub(crate) struct Viewer {
    client: ClientConfig,
    timeout: Duration,
}

impl Viewer {
    /// Opens a client for questions about the cluster.
    pub(crate) fn cluster(&self) -> Result<Group, GroupError> {
        self.group(VIEWER)
    }

    pub(crate) fn group(&self, name: &str) -> Result<Group, GroupError> {
        let mut client = self.client.clone();
        client.set(GROUP, name);
        Group::open(&client, self.timeout, OpenTransactions::LookPast)
    }
}

/// The reason why there is no answer.
pub(crate) enum Fault {
    Options(Refusal),
    Group(GroupError),
    /// The cluster has no such group, topic or record.
    NotThere {
        name: &'static str,
        fault: String,
    },
    /// The records can't be completed in the committed text.
    Incompletable {
        name: &'static str,
        fault: Refusal,
    },
    /// The answer could not be written to stdout.
    Unwritten(io::Error),
}

impl Fault {
    pub(crate) fn no_such_topic(topic: &str) -> Self {
        Self::NotThere {
            name: "no_such_topic",
            fault: format!("topic {topic} does not exist, or this client has no right to it"),
        }
    }

    /// Returns the fault of a group without commits. `more` continues the sentence.
    pub(crate) fn nothing_committed(group: &Group, more: &str) -> Self {
        Self::NotThere {
            name: "nothing_committed",
            fault: format!("group {} has committed nothing{more}", group.id()),
        }
    }
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        Self::Options(refusal)
    }
}

impl From<GroupError> for Fault {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Unwritten(error)
    }
}

/// Returns the answer's exit code. If there is no answer, tells why on stderr and in JSON.
pub(crate) fn conclude(done: Result<ExitCode, Fault>, json: bool) -> ExitCode {
    match done {
        Ok(code) => code,
        Err(Fault::Options(refusal)) => refused("bad_input", refusal, json),
        Err(Fault::Group(error)) => {
            let fault = properties::told(&error);
            let refusal = match error {
                GroupError::Config(_) | GroupError::Client(_) => Refusal::BadInput,
                _ => Refusal::Failed,
            };
            refused(error.name(), refusal(fault), json)
        }
        Err(Fault::NotThere { name, fault }) => refused(name, Refusal::Failed(fault), json),
        Err(Fault::Incompletable { name, fault }) => refused(name, fault, json),
        Err(Fault::Unwritten(error)) => {
            if error.kind() != io::ErrorKind::BrokenPipe {
                eprintln!("keyway: stdout can't be written: {error}");
            }
            exit::negative()
        }
    }
}

fn refused(name: &'static str, refusal: Refusal, json: bool) -> ExitCode {
    #[derive(Serialize)]
    struct Refused {
        error: Named,
    }
    if json {
        let error = Named::new(name, refusal.fault());
        // The error is on stderr too, so a failure here does not matter.
        let _ = answer(&Refused { error });
    }
    refusal.report()
}

/// An error as it stands in an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Named {
    pub(crate) name: &'static str,
    pub(crate) detail: String,
}

impl Named {
    pub(crate) fn new(name: &'static str, detail: impl ToString) -> Self {
        Self {
            name,
            detail: detail.to_string(),
        }
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.detail)
    }
}

/// Prints an answer as one JSON object.
pub(crate) fn answer(answer: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(answer)?;
    line.push(b'\n');
    io::stdout().lock().write_all(&line)
}

/// Prints a text for people.
pub(crate) fn say(text: &str) -> io::Result<()> {
    io::stdout().lock().write_all(text.as_bytes())
}
