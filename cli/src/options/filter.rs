//! The options that complete records without a call.

use keyway::Builder;

// Not a doc comment: clap would use it as the command's help.
#[derive(Debug, clap::Args)]
pub(crate) struct Filter {
    /// Complete records with a null value (tombstones) without a call. They are not forwarded to --output
    #[arg(long)]
    skip_tombstones: bool,

    /// Handle only records with this header, and complete the others without a call
    ///
    /// Repeat the option or use commas for several. A record needs each name, with one of the values given for that name.
    /// Names match in any case, and values exactly.
    #[arg(long, value_name = "NAME=VALUE", value_delimiter = ',', value_parser = header)]
    only_header: Vec<(String, String)>,
}

impl Filter {
    pub(crate) fn apply(&self, builder: Builder) -> Builder {
        keyway::__private::with_filter(builder, self.skip_tombstones, self.only_header.clone())
    }
}

fn header(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').unwrap_or_default();
    let (name, value) = (name.trim(), value.trim());
    // Taken literally, an unset shell variable, an operator or a wildcard would skip and commit the whole topic.
    if name.is_empty() || value.is_empty() {
        return Err("a name and a value, like type=created or type=created,type=paid");
    }
    if name.ends_with(['!', '~']) || value.starts_with('=') || text.contains('*') {
        return Err(
            "operators and wildcards are not supported: list the values, like type=created,type=paid",
        );
    }
    Ok((name.to_owned(), value.to_owned()))
}
