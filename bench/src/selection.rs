//! The `--only` option of the subcommands that have rows.

/// Returns the rows that `only` names, exactly or else by a prefix; all rows if it is empty.
pub(crate) fn select<T>(
    mut rows: Vec<T>,
    name_of: fn(&T) -> &'static str,
    only: &[String],
) -> Result<Vec<T>, String> {
    let names = Vec::from_iter(rows.iter().map(name_of));
    let selects = |given: &str, name: &str| {
        name == given || (!names.contains(&given) && name.starts_with(given))
    };
    let is_unknown = |given: &&String| !names.iter().any(|name| selects(given, name));
    if let Some(given) = only.iter().find(is_unknown) {
        return Err(format!(
            "no row matches {given:?}: use {}",
            names.join(", ")
        ));
    }
    rows.retain(|row| only.is_empty() || only.iter().any(|given| selects(given, name_of(row))));
    Ok(rows)
}
