//! Enforces the layering described in `CONTRIBUTING.md`, by reading the sources. Test code is exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// Top-level modules, lowest layer first. A module imports only from lower layers, so not from its own layer's peers.
type Layers = &'static [&'static [&'static str]];

const ENGINE: Layers = &[
    &["base"],
    &["kafka"],
    &["api"],
    &["admin"],
    &["config"],
    &["workers"],
    &["status"],
    &["cluster"],
    &["member"],
    &["engine"],
    &["causality", "group", "offsets", "rider", "testing"],
];

const CLI: Layers = &[
    &["output"],
    &["parse"],
    &["properties"],
    &["http"],
    &["codec", "login", "registry"],
    &["supervisor"],
    &["handlers"],
    &["options"],
    &["cluster"],
    &["usage"],
    &[
        "blocks",
        "causes",
        "config",
        "dead_letters",
        "group",
        "manual",
        "metadata",
        "run",
        "top",
    ],
];

const CORE: Layers = &[
    &["base"],
    &["parts", "resilience", "shared"],
    &["state"],
    &["steps"],
    &["core"],
];

/// A source file without its comments and its `#[cfg(test)]` and `#[cfg(doc)]` items.
struct Source {
    /// The module path below the crate root.
    module: Vec<String>,
    tokens: Vec<TokenTree>,
}

impl Source {
    fn parse(path: &Path, text: &str) -> Self {
        let path = path.with_extension("");
        let parts = path.iter().map(|part| part.to_string_lossy().into_owned());
        Self {
            module: parts
                .filter(|part| !["mod", "lib", "main"].contains(&part.as_str()))
                .collect(),
            tokens: without_tests(text.parse().expect("valid Rust tokens")),
        }
    }

    fn is_test(&self) -> bool {
        self.module
            .iter()
            .any(|part| part == "tests" || part.ends_with("_tests"))
    }

    /// Returns the names in the crate root that the file's paths start with.
    fn imports(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        collect_imports(&self.tokens, self.module.len(), &mut names);
        names
    }
}

fn is_ident(token: &TokenTree, name: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident == name)
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

fn ends_item(token: &TokenTree) -> bool {
    is_punct(token, ';')
        || matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace)
}

fn without_tests(stream: TokenStream) -> Vec<TokenTree> {
    let (mut tokens, mut kept) = (stream.into_iter(), Vec::new());
    while let Some(token) = tokens.next() {
        if ["[cfg(test)]", "[cfg(doc)]"].contains(&token.to_string().replace(' ', "").as_str()) {
            tokens.find(ends_item);
        } else {
            kept.push(token);
        }
    }
    kept
}

/// Adds the first segment of each path that starts at the crate root: with `crate`, or with `depth` times `super`.
fn collect_imports(tokens: &[TokenTree], depth: usize, names: &mut BTreeSet<String>) {
    let mut supers = 0;
    for (index, token) in tokens.iter().enumerate() {
        if let TokenTree::Group(group) = token {
            collect_imports(&without_tests(group.stream()), depth, names);
        }
        if !is_punct(token, ':') {
            supers = if is_ident(token, "super") {
                supers + 1
            } else {
                0
            };
        }
        let is_root = is_ident(token, "crate") || (is_ident(token, "super") && supers == depth);
        match &tokens[index + 1..] {
            [colon, _, TokenTree::Group(list), ..] if is_root && is_punct(colon, ':') => {
                let list: Vec<_> = list.stream().into_iter().collect();
                let paths = list.split(|token| is_punct(token, ','));
                names.extend(paths.filter_map(|path| Some(path.first()?.to_string())));
            }
            [colon, _, name, ..] if is_root && is_punct(colon, ':') => {
                names.insert(name.to_string());
            }
            _ => {}
        }
    }
}

/// Returns true if a path has the segment `child` directly below `parent`.
fn names_path(tokens: &[TokenTree], parent: &str, child: &str) -> bool {
    (0..tokens.len()).any(|index| match &tokens[index..] {
        [TokenTree::Group(group), ..] => names_path(&without_tests(group.stream()), parent, child),
        [first, colon, _, next, ..] if is_ident(first, parent) && is_punct(colon, ':') => {
            let list = match next {
                TokenTree::Group(list) => Vec::from_iter(list.stream()),
                name => vec![name.clone()],
            };
            let mut paths = list.split(|token| is_punct(token, ','));
            paths.any(|path| path.first().is_some_and(|name| is_ident(name, child)))
        }
        _ => false,
    })
}

/// Reads the non-test sources of the crate in this folder of the workspace.
fn sources(folder: &str) -> Vec<Source> {
    sources_below(&format!("{folder}/src"), str::to_owned)
}

/// Reads the non-test sources in the `folder` of a top-level `module`, as if that were a crate of its own.
fn sources_of(folder: &str, module: &str) -> Vec<Source> {
    sources_below(folder, |text| {
        text.replace("crate::", "other::")
            .replace(&format!("other::{module}::"), "crate::")
    })
}

/// Reads the non-test sources below this folder of the workspace, each after a `change` to its text.
fn sources_below(folder: &str, change: impl Fn(&str) -> String) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(folder);
    let (mut pending, mut sources) = (vec![root.clone()], Vec::new());
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(&path).expect("a readable folder");
            pending.extend(entries.map(|entry| entry.expect("a readable entry").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a readable file");
            sources.push(Source::parse(
                path.strip_prefix(&root).expect("below the root"),
                &change(&text),
            ));
        }
    }
    sources.retain(|source| !source.is_test());
    assert!(!sources.is_empty(), "no sources in {root:?}");
    sources
}

/// Describes each import that does not point to a lower layer. A re-export of the crate root counts as the top.
fn violations(sources: &[Source], layers: Layers) -> Vec<String> {
    let layer_of = |name: &str| layers.iter().position(|peers| peers.contains(&name));
    let mut violations = Vec::new();
    for source in sources {
        let (Some(top), path) = (source.module.first(), source.module.join("::")) else {
            continue;
        };
        let Some(own) = layer_of(top) else {
            violations.push(format!("`{top}` has no layer"));
            continue;
        };
        for name in source.imports() {
            if name != *top && layer_of(&name).is_none_or(|layer| layer >= own) {
                violations.push(format!("`{path}` imports `crate::{name}`"));
            }
        }
    }
    violations
}

/// Returns the top-level modules that are in an import cycle, or import one.
fn cyclic_modules(sources: &[Source]) -> Vec<String> {
    let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
    for source in sources {
        let others = source
            .imports()
            .into_iter()
            .filter(|name| *name != source.module[0]);
        imports
            .entry(source.module[0].clone())
            .or_default()
            .extend(others);
    }
    loop {
        let remaining = BTreeSet::from_iter(imports.keys().cloned());
        imports.retain(|_, names| !names.is_disjoint(&remaining));
        if imports.len() == remaining.len() {
            return Vec::from_iter(remaining);
        }
    }
}

const ADVICE: &str =
    "move the item down, pass it in, or import it by its module path: see CONTRIBUTING.md";

#[test]
fn engine_imports_point_down() {
    assert_eq!(violations(&sources("engine"), ENGINE), [""; 0], "{ADVICE}");
}

#[test]
fn member_and_test_kit_know_only_the_cluster_trait() {
    for folder in ["engine/src/member", "engine/src/testing"] {
        for source in sources_below(folder, str::to_owned) {
            assert!(
                !names_path(&source.tokens, "cluster", "kafka"),
                "{folder}: {:?} imports `cluster::kafka`: move the item to `cluster/jobs/`, or beside it",
                source.module
            );
        }
    }
}

#[test]
fn member_components_do_not_know_each_other() {
    const COMPONENTS: [&str; 9] = [
        "causal",
        "handlers",
        "health",
        "membership",
        "partitions",
        "records",
        "stages",
        "topics",
        "writes",
    ];
    for source in sources_of("engine/src/member", "member") {
        let is_component = |name: &&String| COMPONENTS.contains(&name.as_str());
        // The health monitor reads the others.
        let Some(own) = source
            .module
            .first()
            .filter(|own| is_component(own) && *own != "health")
        else {
            continue;
        };
        let imports = source.imports();
        let other = imports
            .iter()
            .find(|name| (is_component(name) || *name == "Member") && *name != own);
        assert_eq!(
            other, None,
            "{:?}: let `Member` pass the value in",
            source.module
        );
    }
}

#[test]
fn nested_paths_are_found_in_every_spelling() {
    for (text, expected) in [
        ("use crate::cluster::kafka::KafkaCluster;", true),
        ("use crate::cluster::{Cluster, kafka::writer};", true),
        ("use crate::{cluster::{self, kafka}};", true),
        ("fn f() { super::cluster::kafka::start(); }", true),
        ("use crate::{cluster::Cluster, kafka::Start};", false),
    ] {
        let source = Source::parse(Path::new("mod.rs"), text);
        assert_eq!(
            names_path(&source.tokens, "cluster", "kafka"),
            expected,
            "{text}"
        );
    }
}

#[test]
fn cli_imports_point_down() {
    assert_eq!(violations(&sources("cli"), CLI), [""; 0], "{ADVICE}");
}

#[test]
fn core_imports_point_down() {
    assert_eq!(violations(&sources("core"), CORE), [""; 0], "{ADVICE}");
}

#[test]
fn core_layers_have_no_cycles() {
    for layer in CORE.concat() {
        let sources = sources_of(&format!("core/src/{layer}"), layer);
        assert_eq!(cyclic_modules(&sources), [""; 0], "{layer}: {ADVICE}");
    }
}

#[test]
fn cycles_are_found() {
    let files = [
        ("a.rs", "use super::b::B;"),
        ("b/c.rs", "use crate::{a::A, d::D};"),
        ("d.rs", "use std::fmt;"),
    ];
    let sources = files.map(|(path, text)| Source::parse(Path::new(path), text));
    assert_eq!(cyclic_modules(&sources), ["a", "b"]);
    assert_eq!(cyclic_modules(&sources[1..]), [""; 0]);
}

#[test]
fn upward_imports_are_found_in_every_spelling() {
    for (text, expected) in [
        ("use crate::member::Inbound;", 1),
        ("use crate::{base::clock, member::Inbound, engine};", 2),
        ("use super::super::member::Inbound;", 1),
        ("use crate::Engine;", 1),
        ("fn f() { log!(crate::engine::NAME); }", 1),
        (
            "use crate::kafka::Source; use crate::api::Output; use super::Record;",
            0,
        ),
        (
            "/// [`crate::Engine`]\npub(crate) const A: &str = \"crate::member\";",
            0,
        ),
        (
            "#[cfg(test)] mod tests { use crate::testing::TestEngine; }",
            0,
        ),
        ("#[cfg(test)] mod tests; use crate::member::Inbound;", 1),
    ] {
        let source = Source::parse(Path::new("api/record.rs"), text);
        assert_eq!(violations(&[source], ENGINE).len(), expected, "{text}");
    }
}
