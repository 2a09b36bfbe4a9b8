//! Options from environment variables.
//!
//! Other variables with our prefix are no error: Kubernetes sets `KEYWAY_PORT` and its like for a service named `keyway`.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;

use keyway::for_command::nearest;

use super::layer::{Layer, Setting, Source};
use super::typed::Known;

/// The prefix of variables that win over the file.
pub(super) const PREFIX: &str = "KEYWAY_";

/// The prefix of variables that the file wins over.
pub(super) const DEFAULT_PREFIX: &str = "KEYWAY_DEFAULT_";

/// Returns the variable for an option.
pub(super) fn variable(prefix: &str, option: &str) -> String {
    format!("{prefix}{}", option.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the variables with a prefix, named like options. An empty one counts as not set, as templates leave them.
fn given(prefix: &str) -> BTreeMap<String, OsString> {
    let ours = env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str()?.strip_prefix(prefix)?;
        (!value.is_empty()).then(|| (name.to_ascii_lowercase().replace('_', "-"), value))
    });
    ours.collect()
}

pub(super) fn layer(known: &Known, prefix: &str, source: fn(String) -> Source) -> Layer {
    let mut layer = Layer::default();
    for (name, value) in given(prefix) {
        // A value from a secret, or from a file saved on Windows, often has its line end.
        let trimmed = value
            .to_str()
            .map(|text| text.trim_end_matches(['\r', '\n']).into());
        let setting = Setting::new([trimmed.unwrap_or(value)], source(variable(prefix, &name)));
        if let Some(property) = name.strip_prefix("x-") {
            layer.set_property(&property.replace("--", "_").replace('-', "."), setting);
        } else if let Some((option, _)) = known.find(&name) {
            layer.options.insert(option.to_owned(), setting);
        }
    }
    layer
}

/// Returns a warning for each variable whose name differs from a known one by a letter or two.
pub(super) fn slips(known: &Known) -> Vec<String> {
    // `KEYWAY_HTTP_PORT` is near `KEYWAY_HTTP_HOST`, and is that of a service.
    let is_unknown = |name: &String| known.find(name).is_none() && !name.ends_with("port");
    let slips = given(PREFIX)
        .into_keys()
        .filter(is_unknown)
        .filter_map(|name| {
            let meant = nearest(&name, known.options().map(|(option, _)| option))?;
            let [name, meant] = [&name, meant].map(|option| variable(PREFIX, option));
            Some(format!("{name} is ignored: did you mean {meant}?"))
        });
    slips.collect()
}
