//! The options of the last release that are gone, so that their errors can say what to do.

/// Returns the upgrade step for an option's long name, if it was removed.
pub(crate) fn upgrade_step(option: &str) -> Option<&'static str> {
    (option == "pipeline-outputs")
        .then_some("delete it, since outputs are always pipelined, and keep each key's order")
}
