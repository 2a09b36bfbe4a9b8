//! The option that stands for a setting in the engine's errors and log lines. The command's users have no Rust methods.

/// The settings whose option has another name. Any other has the same name, with hyphens, or no option.
const RENAMED: &[(&str, &str)] = &[
    ("AdminApi::allow_host", "--http-host"),
    ("AdminApi::new", "--http-admin"),
    (
        "Builder::oauth_token",
        "--oauth-token-file or --oauth-token-command",
    ),
    ("CommitMode::Transactional", "--exactly-once"),
    ("Engine::drain", "--grace"),
    ("Engine::stop", "--grace"),
    ("Ordering::Key", "--ordering key"),
    ("allow_output_loops", "--allow-loop"),
    ("batch_handler", "--batch"),
    ("batch_max", "--batch"),
    ("commit_mode", "--exactly-once"),
    ("copartitioned", "--causal-scope partition"),
    ("defer_keys(false)", "--defer-keys=false"),
    ("oauth_token", "--oauth-token-command"),
    ("observer", "--events"),
    ("partition_buffer", "--memory-budget"),
    ("start_at", "--start"),
    ("tenants", "--tenant"),
    ("topics", "--topic"),
];

/// Makes the engine name the options of `keyway run`.
pub(crate) fn install(command: &clap::Command) {
    let same_name = run_options(command).map(|long| (long.replace('-', "_"), format!("--{long}")));
    let renamed = RENAMED
        .iter()
        .map(|&(setting, option)| (setting.to_owned(), option.to_owned()));
    keyway::__private::show_settings_as_options(same_name.chain(renamed));
}

fn run_options(command: &clap::Command) -> impl Iterator<Item = &str> {
    let arguments = command
        .find_subcommand("run")
        .into_iter()
        .flat_map(clap::Command::get_arguments);
    arguments.filter_map(clap::Arg::get_long)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn renamed_options_exist() {
        let command = crate::Cli::command();
        let words = RENAMED.iter().flat_map(|(_, text)| text.split([' ', '=']));
        for name in words.filter_map(|word| word.strip_prefix("--")) {
            assert!(run_options(&command).any(|long| long == name), "{name}");
        }
    }
}
