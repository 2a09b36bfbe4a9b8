//! Compiles a Protobuf schema and its imports, with `protox`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use keyway::Reason;
use prost::Message as _;
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::{built_in, json};
use crate::client::Sources;

/// The name given to the schema itself, which has none in the registry.
const ROOT: &str = "(schema).proto";

/// The options that affect decoding. The others are dropped, since schemas use custom options without importing them.
const NEEDED_OPTIONS: [&str; 5] = ["allow_alias", "default", "json_name", "map_entry", "packed"];

const NO_EDITIONS: &str = "it uses Protobuf editions, which are not supported: register it with the syntax proto2 or proto3";

/// A compiled schema.
#[derive(Debug)]
pub(crate) struct ProtoFile {
    pub(super) descriptor: FileDescriptor,
    /// True if the schema spells out the entry messages of its maps, so that [indexes](super::indexes) count them.
    pub(super) declares_map_entries: bool,
}

impl ProtoFile {
    pub(crate) fn compile(sources: &Sources) -> Result<Self, Reason> {
        let mut files = BTreeMap::new();
        for (name, text) in &sources.references {
            if GoogleFileResolver::new().open_file(name).is_err() {
                files.insert(
                    name.clone(),
                    parse(name, text).map_err(|error| error.context(name))?.0,
                );
            }
        }
        let (root, declares_map_entries) = parse(ROOT, &sources.text)?;
        files.insert(ROOT.to_owned(), root);
        files.insert(
            json::OPAQUE_FILE.to_owned(),
            parse(json::OPAQUE_FILE, json::OPAQUE_SOURCE)?.0,
        );
        let mut compiler = protox::Compiler::with_file_resolver(Resolver(files));
        compiler
            .open_files([ROOT, json::OPAQUE_FILE])
            .map_err(Reason::of)?;
        let descriptor = compiler
            .descriptor_pool()
            .get_file_by_name(ROOT)
            .ok_or("it is empty")?;
        Ok(Self {
            descriptor,
            declares_map_entries,
        })
    }
}

/// Resolves imports by name. It never reads the file system.
struct Resolver(BTreeMap<String, FileDescriptorProto>);

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match (self.0.get(name), built_in::source(name)) {
            (Some(file), _) => Ok(File::from_file_descriptor_proto(file.clone())),
            (None, Some(source)) => File::from_source(name, &source),
            // The JSON mapping of well-known types needs their exact definitions, so a registered copy is ignored.
            (None, None) => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// Parses a `.proto` file, or a descriptor in base64, which Confluent's Python and .NET serializers register. Also returns
/// whether it declares map entries.
fn parse(name: &str, text: &str) -> Result<(FileDescriptorProto, bool), Reason> {
    if let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) {
        let mut file = FileDescriptorProto::decode(&*bytes).map_err(Reason::of)?;
        file.name = Some(name.to_owned());
        return match file.syntax() {
            "editions" => Err(NO_EDITIONS.into()),
            _ => Ok((file, true)),
        };
    }
    let is_edition = |statement: &str| {
        statement
            .trim_start()
            .strip_prefix("edition")
            .is_some_and(|rest| rest.trim_start().starts_with('='))
    };
    let parsed = File::from_source(name, text).map_err(|error| {
        if text.lines().any(is_edition) {
            NO_EDITIONS.into()
        } else {
            Reason::of(error)
        }
    })?;
    let mut file = FileDescriptorProto {
        options: None,
        service: Vec::new(),
        source_code_info: None,
        ..parsed.file_descriptor_proto().clone()
    };
    let mut filter = OptionFilter::default();
    file.message_type
        .iter_mut()
        .for_each(|message| filter.message(message));
    file.enum_type
        .iter_mut()
        .for_each(|symbols| filter.enumeration(symbols));
    file.extension
        .iter_mut()
        .for_each(|extension| extension.options = None);
    Ok((file, filter.has_map_entry))
}

/// Drops all but the [`NEEDED_OPTIONS`].
#[derive(Default)]
struct OptionFilter {
    has_map_entry: bool,
}

impl OptionFilter {
    fn retain(&mut self, options: &mut Vec<UninterpretedOption>) {
        options.retain(|option| match &option.name[..] {
            [part] if !part.is_extension => {
                self.has_map_entry |= part.name_part == "map_entry";
                NEEDED_OPTIONS.contains(&&*part.name_part)
            }
            _ => false,
        });
    }

    fn message(&mut self, message: &mut DescriptorProto) {
        let own = message
            .options
            .iter_mut()
            .map(|options| &mut options.uninterpreted_option);
        let fields = message
            .field
            .iter_mut()
            .filter_map(|field| Some(&mut field.options.as_mut()?.uninterpreted_option));
        own.chain(fields).for_each(|options| self.retain(options));
        message
            .extension
            .iter_mut()
            .for_each(|extension| extension.options = None);
        message
            .extension_range
            .iter_mut()
            .for_each(|range| range.options = None);
        message
            .oneof_decl
            .iter_mut()
            .for_each(|oneof| oneof.options = None);
        message
            .nested_type
            .iter_mut()
            .for_each(|nested| self.message(nested));
        message
            .enum_type
            .iter_mut()
            .for_each(|symbols| self.enumeration(symbols));
    }

    fn enumeration(&mut self, symbols: &mut EnumDescriptorProto) {
        if let Some(options) = &mut symbols.options {
            self.retain(&mut options.uninterpreted_option);
        }
        symbols
            .value
            .iter_mut()
            .for_each(|value| value.options = None);
    }
}
