//! `keyway config check`.

use std::process::ExitCode;
use std::time::Duration;

use keyway::__private::{check_clients, fetch_warning};
use serde::Serialize;

use super::connect;
use crate::cluster::CommandError;
use crate::options::Plan;
use crate::options::sources::{CommandLine, Resolved};
use crate::output::{self, escape, exit};
use crate::{parse, supervisor};

#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Also check against the cluster: brokers, credentials, topics, ACLs, the group's assignor and commits, and the size limit for dead letters
    #[arg(long)]
    connect: bool,

    /// With --connect: timeout of each request to the cluster
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse::timeout)]
    timeout: Duration,

    #[command(flatten)]
    command_line: CommandLine,
}

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum CheckResult {
    Ok,
    /// The check is inconclusive. This does not count as a failure.
    Unsure,
    Failed,
}

#[derive(Serialize)]
struct Check {
    name: String,
    result: CheckResult,
    detail: String,
}

/// The results of all checks run so far.
#[derive(Serialize)]
pub(super) struct Checks {
    ok: bool,
    checks: Vec<Check>,
}

impl Checks {
    pub(super) fn add(&mut self, name: impl ToString, result: CheckResult, detail: impl ToString) {
        self.ok &= result != CheckResult::Failed;
        self.checks.push(Check {
            name: name.to_string(),
            result,
            detail: detail.to_string(),
        });
    }
}

pub(super) fn execute(args: &CheckArgs, json: bool) -> Result<ExitCode, CommandError> {
    let resolved = Resolved::of(&args.command_line)?;
    let plan = Plan::of(&resolved, Vec::new())?;
    let keyway = supervisor::build(plan.builder)?;
    check_clients(&keyway).map_err(supervisor::start_error)?;
    let mut checks = Checks {
        ok: true,
        checks: Vec::new(),
    };
    checks.add(
        "configuration",
        CheckResult::Ok,
        "options and client properties are valid",
    );
    if args.connect && plan.mock.is_none() {
        connect::check(
            &resolved.options,
            &keyway,
            &plan.connection,
            &plan.topics,
            args.timeout,
            &mut checks,
        )?;
    }
    // Add the warnings last, so that the other checks keep their indexes in the output.
    for warning in resolved.warnings.iter().chain(&fetch_warning(&keyway)) {
        checks.add("configuration", CheckResult::Unsure, warning);
    }
    if json {
        output::print_json(&checks)?;
    } else {
        output::print_text(&checks.checks.iter().map(line).collect::<String>())?;
    }
    Ok(if checks.ok {
        exit::SUCCESS
    } else {
        exit::negative()
    })
}

fn line(check: &Check) -> String {
    let result = match check.result {
        CheckResult::Ok => "ok",
        CheckResult::Unsure => "unsure",
        CheckResult::Failed => "FAILED",
    };
    format!(
        "{result:7} {}: {}\n",
        escape::line(&check.name),
        escape::line(&check.detail)
    )
}
