//! The options of overload control.

use std::time::Duration;

use keyway::{Adaptive, Builder, Exhausted, Rate};

use crate::output::error::CliError;
use crate::parse;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct Overload {
    /// Lower the concurrency when latency rises, for a server that queues requests instead of rejecting them. With
    /// observe, only the status and the metrics show that limit. Rejections lower the concurrency without this option
    #[arg(long, value_name = "enforce|observe|off", num_args = 0..=1, default_missing_value = "enforce", value_parser = keyway::__private::adaptive)]
    adaptive: Option<Adaptive>,

    /// Start each record no earlier than this long after its timestamp
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    pub(crate) delay: Option<Duration>,

    /// Shed a record without a call if it is older than this when it would start
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    expire_after: Option<Duration>,

    /// What happens to a record that is older than --expire-after
    #[arg(long, value_enum, ignore_case = true, default_value_t = Expired::Skip)]
    expired: Expired,

    /// Skip a record if a newer one of its key is waiting
    #[arg(long)]
    latest_wins: bool,

    /// Rate limit of the whole consumer group. Each member takes the share of its partitions
    #[arg(long, value_name = "N/s|N/min", value_parser = parse::rate)]
    group_rate: Option<Rate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Expired {
    /// It counts as complete
    Skip,
    /// It goes to the --dead-letter topic
    DeadLetter,
}

impl Overload {
    pub(crate) fn apply(
        &self,
        mut builder: Builder,
        has_dead_letters: bool,
    ) -> Result<Builder, CliError> {
        let then = match self.expired {
            Expired::Skip => Exhausted::Skip,
            Expired::DeadLetter if has_dead_letters && self.expire_after.is_some() => {
                Exhausted::DeadLetter
            }
            Expired::DeadLetter => {
                return Err(CliError::BadInput(
                    "--expired dead-letter needs --expire-after and --dead-letter".to_owned(),
                ));
            }
        };
        if let Some(age) = self.expire_after {
            builder = builder.expire_after(age, then);
        }
        if self.latest_wins {
            builder = builder.latest_wins();
        }
        if let Some(rate) = self.group_rate {
            builder = builder.group_rate(rate);
        }
        Ok(builder
            .adaptive(self.adaptive.unwrap_or_default())
            .delay(self.delay.unwrap_or_default()))
    }
}
