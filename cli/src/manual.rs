//! `keyway completions` and `keyway man`. Both are made from the definitions of the options, so they can't be out of date.

use std::path::Path;
use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::cluster::{self, Fault};
use crate::refusal::Refusal;
use crate::{Cli, exit};

/// Prints the script that completes the command in a shell.
pub(crate) fn completions(shell: Shell) -> ExitCode {
    // Into memory first: the generator panics at a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "keyway", &mut script);
    cluster::conclude(print(&script), false)
}

/// Prints the page `keyway.1`, or writes it into a folder together with a page for each subcommand.
pub(crate) fn man(folder: Option<&Path>) -> ExitCode {
    let Some(folder) = folder else {
        let mut page = Vec::new();
        let rendered = Man::new(Cli::command().disable_help_subcommand(true)).render(&mut page);
        return cluster::conclude(
            rendered.map_err(Fault::from).and_then(|()| print(&page)),
            false,
        );
    };
    match std::fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), folder))
    {
        Ok(()) => exit::SUCCESS,
        Err(error) => {
            Refusal::Failed(format!("{} can't be written: {error}", folder.display())).report()
        }
    }
}

fn print(text: &[u8]) -> Result<ExitCode, Fault> {
    cluster::say(&String::from_utf8_lossy(text))?;
    Ok(exit::SUCCESS)
}
