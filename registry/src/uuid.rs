//! The text form of a UUID.

/// Returns the usual form, with hyphens.
pub(crate) fn format(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    [
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    ]
    .join("-")
}

/// Parses the usual form, or the same digits without hyphens, in either case.
pub(crate) fn parse(text: &str) -> Option<u128> {
    let uuid = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
    let forms = [format(uuid), format!("{uuid:032x}")];
    forms
        .iter()
        .any(|form| form.eq_ignore_ascii_case(text))
        .then_some(uuid)
}
