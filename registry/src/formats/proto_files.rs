//! Compiles a Protobuf schema and its imports, with `protox`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use keyway::Reason;
use prost::Message as _;
use prost_reflect::FileDescriptor;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::client::Sources;

/// The name given to the schema itself, which has none in the registry.
const ROOT: &str = "(schema).proto";

/// Imports that Confluent's registry has built in, so that schemas don't reference them. Each has its package and
/// definitions. `protox` has those of `google/protobuf`.
const BUILT_IN: &[(&str, &str, &str)] = &[
    (
        "confluent/meta.proto",
        "confluent",
        "import 'google/protobuf/descriptor.proto';
         message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
         extend google.protobuf.FileOptions { Meta file_meta = 1088; }
         extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
         extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
         extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
         extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    (
        "confluent/type/decimal.proto",
        "confluent.type",
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "google/type/date.proto",
        "google.type",
        "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
    ),
    (
        "google/type/latlng.proto",
        "google.type",
        "message LatLng { double latitude = 1; double longitude = 2; }",
    ),
    (
        "google/type/money.proto",
        "google.type",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "google.type",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];

pub(super) fn compile(sources: &Sources) -> Result<FileDescriptor, Reason> {
    let mut files = BTreeMap::from_iter(sources.references.iter().cloned());
    files.insert(ROOT.to_owned(), sources.text.clone());
    let mut compiler = protox::Compiler::with_file_resolver(Resolver(files));
    compiler.open_file(ROOT).map_err(Reason::of)?;
    compiler
        .descriptor_pool()
        .get_file_by_name(ROOT)
        .ok_or_else(|| "it is empty".into())
}

/// Resolves imports by name. It never reads the file system.
struct Resolver(BTreeMap<String, String>);

impl FileResolver for Resolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        // The JSON mapping of well-known types needs their exact definitions, so a registered copy is ignored.
        let not_found = match GoogleFileResolver::new().open_file(name) {
            Err(error) if error.is_file_not_found() => error,
            found => return found,
        };
        if let Some(text) = self.0.get(name) {
            return parse(name, text);
        }
        let (_, package, body) = BUILT_IN
            .iter()
            .find(|(file, ..)| *file == name)
            .ok_or(not_found)?;
        File::from_source(
            name,
            &format!("syntax = 'proto3'; package {package}; {body}"),
        )
    }
}

/// Parses a `.proto` file, or a descriptor in base64, which Confluent's Python and .NET serializers register.
fn parse(name: &str, text: &str) -> Result<File, protox::Error> {
    let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) else {
        return File::from_source(name, text);
    };
    let mut descriptor = FileDescriptorProto::decode(&*bytes).map_err(protox::Error::new)?;
    descriptor.name = Some(name.to_owned());
    Ok(File::from_file_descriptor_proto(descriptor))
}
