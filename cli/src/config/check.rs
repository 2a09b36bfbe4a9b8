//! `keyway config check`.

use std::process::ExitCode;
use std::time::Duration;

use keyway::for_command::check_clients;
use serde::Serialize;

use super::{Resolved, Typed, connect};
use crate::cluster::{self, Fault};
use crate::{exit, run, units};

#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Ask the cluster too: brokers, credentials, topics, rights, and the size of dead letters
    #[arg(long)]
    connect: bool,

    /// With --connect: longest wait for each answer of the cluster
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = units::timeout)]
    timeout: Duration,

    #[command(flatten)]
    typed: Typed,
}

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Ok,
    /// The check can't decide. This does not count as a finding.
    Unsure,
    Failed,
}

#[derive(Serialize)]
struct Check {
    name: String,
    result: Verdict,
    detail: String,
}

/// The checks so far.
#[derive(Serialize)]
pub(super) struct Checks {
    ok: bool,
    checks: Vec<Check>,
}

impl Checks {
    pub(super) fn add(&mut self, name: impl ToString, result: Verdict, detail: impl ToString) {
        self.ok &= result != Verdict::Failed;
        self.checks.push(Check {
            name: name.to_string(),
            result,
            detail: detail.to_string(),
        });
    }
}

pub(super) fn execute(args: &CheckArgs, json: bool) -> Result<ExitCode, Fault> {
    let resolved = Resolved::of(&args.typed)?;
    let plan = run::Plan::of(&resolved.options)?;
    check_clients(&run::build(plan.builder)?).map_err(run::not_started)?;
    let mut checks = Checks {
        ok: true,
        checks: Vec::new(),
    };
    checks.add(
        "configuration",
        Verdict::Ok,
        "options and client properties can be used",
    );
    for doubt in &resolved.doubts {
        checks.add("configuration", Verdict::Unsure, doubt);
    }
    if args.connect && plan.mock.is_none() {
        connect::check(
            &resolved.options,
            &plan.client,
            &plan.topics,
            args.timeout,
            &mut checks,
        )?;
    }
    match json {
        true => cluster::answer(&checks)?,
        false => cluster::say(&checks.checks.iter().map(line).collect::<String>())?,
    }
    Ok(if checks.ok {
        exit::SUCCESS
    } else {
        exit::negative()
    })
}

fn line(check: &Check) -> String {
    let verdict = match check.result {
        Verdict::Ok => "ok",
        Verdict::Unsure => "unsure",
        Verdict::Failed => "FAILED",
    };
    format!("{verdict:7} {}: {}\n", check.name, check.detail)
}
