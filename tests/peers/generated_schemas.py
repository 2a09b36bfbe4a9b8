"""Random Avro and Protobuf schemas and values, written by Confluent's serializers.

    generated_schemas.py write URL SEED SCHEMAS   prints [{"format", "schema", "hex", "json", "input", "subjects"}, ..]
    generated_schemas.py compare URL FILE         reads [{"theirs", "ours"}, ..], and prints those that differ

"json" is what the value must decode to. For Protobuf it comes from Google's JSON mapping. A schema's parts may be references.

An Avro case also has its value as "input", to be written for each of its "subjects": the schema's own, and an evolved version.
`compare` reads that result, and resolves the original value to the same schema, by Avro's rules.
"""

import base64
import datetime
import decimal
import functools
import itertools
import json
import math
import pathlib
import random
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import grpc_tools
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from grpc_tools import protoc

CONFIG = {"subject.name.strategy": topic_subject_name_strategy}
VALUES_PER_SCHEMA = 10
EPOCH = datetime.datetime.fromisoformat("1970-01-01T00:00:00+00:00")
rng = random.Random()
names = (f"N{number}" for number in itertools.count())


def integer(bits):
    limit = 2 ** (bits - 1)
    return rng.choice([0, -1, -limit, limit - 1, rng.randrange(-limit, limit), rng.randrange(-200, 200)])


def text():
    return "".join(rng.choices('ab "\\\n\0é漢🙂', k=rng.choice([0, 1, 5, 200])))


def real():
    """Returns a number that is exact in 32 bits, or one that JSON lacks, with its JSON."""
    number = rng.randrange(-8000, 8000) / 8
    return rng.choice([(number, number)] * 3 + [(math.nan, "NaN"), (math.inf, "Infinity"), (-math.inf, "-Infinity")])


def binary(size=None):
    value = rng.randbytes(rng.choice([0, 1, 2, 3, 200]) if size is None else size)
    return value, base64.b64encode(value).decode()


def same(value):
    return value, value


# An Avro type is its schema, and a function that returns a value for the serializer with the expected JSON.


def avro_decimal():
    precision = rng.choice([1, 9, 28, 29, 38, 39, 65, 200])
    scale = rng.choice([0, precision, rng.randint(0, precision)])
    size = math.ceil((precision * math.log2(10) + 1) / 8) + rng.randrange(3)
    base = rng.choice([{"type": "bytes"}, {"type": "fixed", "name": next(names), "size": size}])

    def value():
        limit = 10**precision - 1
        number = decimal.Decimal(rng.choice([0, 1, -1, limit, -limit, rng.randint(-limit, limit)])).scaleb(-scale)
        return number, f"{number:.{scale}f}"

    return {**base, "logicalType": "decimal", "precision": precision, **({"scale": scale} if scale else {})}, value


def avro_time():
    kind, logical, limit, convert = rng.choice([
        ("int", "date", 100_000, lambda n: EPOCH.date() + datetime.timedelta(days=n)),
        ("int", "time-millis", 86_400_000, lambda n: (EPOCH + datetime.timedelta(milliseconds=n)).time()),
        ("long", "time-micros", 86_400 * 10**6, lambda n: (EPOCH + datetime.timedelta(microseconds=n)).time()),
        ("long", "timestamp-millis", 2**42, lambda n: EPOCH + datetime.timedelta(milliseconds=n)),
        ("long", "timestamp-micros", 2**52, lambda n: EPOCH + datetime.timedelta(microseconds=n)),
        ("long", "local-timestamp-micros", 2**52, lambda n: n),
        ("long", "timestamp-nanos", 2**63, lambda n: n),
        ("long", "unknown-to-all", 2**63, lambda n: n),
    ])

    def value():
        number = rng.randrange(0 if logical.startswith("time-") else -limit, limit)
        return convert(number), number

    return {"type": kind, "logicalType": logical}, value


def avro_uuid():
    value = uuid.UUID(int=rng.getrandbits(128))
    return value, str(value)


def avro_scalar():
    size, symbols = rng.randrange(1, 20), [next(names) for _ in range(rng.randint(1, 70))]
    return rng.choice([
        ("boolean", lambda: same(rng.random() < 0.5)),
        ("int", lambda: same(integer(32))),
        ("long", lambda: same(integer(64))),
        ("float", real),
        ("double", real),
        ("string", lambda: same(text())),
        ("bytes", binary),
        ({"type": "fixed", "name": next(names), "size": size}, lambda: binary(size)),
        ({"type": "enum", "name": next(names), "symbols": symbols}, lambda: same(rng.choice(symbols))),
        ({"type": "string", "logicalType": "uuid"}, avro_uuid),
        avro_decimal(),
        avro_decimal(),
        avro_time(),
        avro_time(),
    ])


def split(pairs):
    return {name: pair[0] for name, pair in pairs.items()}, {name: pair[1] for name, pair in pairs.items()}


def avro_record(depth):
    """Returns a record. Some are recursive, or use a named type a second time."""
    name, fields = next(names), {next(names): avro_type(depth - 1) for _ in range(rng.randint(1, 6))}

    def value():
        return split({field: make() for field, (_, make) in fields.items()})

    for schema, make in list(fields.values()):
        if isinstance(schema, dict) and "name" in schema and rng.random() < 0.5:
            fields[next(names)] = (schema["name"], make)
    if rng.random() < 0.2:
        fields["next"] = (["null", name], lambda: value() if rng.random() < 0.3 else same(None))
    return {"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, (t, _) in fields.items()]}, value


def avro_type(depth, kinds=("scalar", "scalar", "scalar", "record", "array", "map", "union")):
    kind = rng.choice(kinds) if depth else "scalar"
    if kind == "scalar":
        return avro_scalar()
    if kind == "record":
        return avro_record(depth)
    if kind == "union":
        # The serializer picks the first branch that fits the value, and to it bytes are also an array.
        branches = [avro_type(depth - 1, ["scalar", "record"]), avro_array(*avro_scalar())][: rng.randint(1, 2)]
        branches.insert(rng.randint(0, len(branches)), ("null", lambda: same(None)))
        return [schema for schema, _ in branches], lambda: rng.choice(branches)[1]()
    schema, make = avro_type(depth - 1)
    if kind == "array":
        return avro_array(schema, make)
    return {"type": "map", "values": schema}, lambda: split({text(): make() for _ in range(rng.randrange(4))})


def avro_array(items, make):
    def value():
        pairs = [make() for _ in range(rng.randrange(4))]
        return [pair[0] for pair in pairs], [pair[1] for pair in pairs]

    return {"type": "array", "items": items}, value


def map_types(schema: Any, convert: Callable[[Any], Any]) -> Any:
    """Returns a copy of a type in which the types that it directly contains are converted."""
    match schema:
        case list():
            return [convert(branch) for branch in schema]
        case {"fields": fields}:
            return {**schema, "fields": [{**field, "type": convert(field["type"])} for field in fields]}
        case dict():
            return {key: convert(it) if key in ("items", "values") else it for key, it in schema.items()}
    return schema


def with_references(client: SchemaRegistryClient, named: dict[str, Any]) -> Schema:
    """Moves some of the named types inside a type to subjects of their own."""
    references = []

    def extract(schema: Any) -> Any:
        if not (isinstance(schema, dict) and "name" in schema and rng.random() < 0.3):
            return map_types(schema, extract)
        name = f"generated.{schema['name']}"
        client.register_schema(name, with_references(client, schema))
        references.append(SchemaReference(name, name, 1))
        return name

    text = json.dumps({**map_types(named, extract), "namespace": "generated"})
    return Schema(text, "AVRO", references)


def defaulted_field() -> dict[str, Any]:
    """Returns a field with a default. None has bytes, which fastavro would leave as text."""
    name, number = next(names), integer(32)
    kind, default = rng.choice([
        ("boolean", rng.random() < 0.5),
        ("long", integer(64)),
        ("double", number / 8),
        ("string", text()),
        (["null", "string"], None),
        (["int", "string"], number),
        ({"type": "enum", "name": name, "symbols": ["A", "B"]}, "B"),
        ({"type": "array", "items": "string"}, [text(), text()]),
        ({"type": "map", "values": "int"}, {text(): number}),
        ({"type": "record", "name": name, "fields": [{"name": "v", "type": "int"}]}, {"v": number}),
    ])
    return {"name": next(names), "type": kind, "default": default}


def evolve(schema: Any) -> Any:
    """Returns a backward compatible version: with wider numbers, and with fields that are new or nullable."""
    if schema in ("int", "long"):
        return rng.choice(["long", "double"])
    schema = map_types(schema, evolve)
    if isinstance(schema, dict) and "fields" in schema:
        for field in schema["fields"]:
            if not isinstance(field["type"], list) and rng.random() < 0.3:
                field["type"] = ["null", field["type"]]
        schema["fields"].insert(rng.randint(0, len(schema["fields"])), defaulted_field())
    return schema


def as_input(value: Any, expected: Any) -> dict[str, Any]:
    """Returns a value as a Rust program has it. That is its JSON, except for bytes and floating-point numbers."""
    match value:
        case bytes():
            return {"bytes": list(value)}
        case float():
            return {"double": repr(value)}
        case list():
            return {"items": list(map(as_input, value, expected))}
        case dict():
            return {"entries": {key: as_input(it, expected[key]) for key, it in value.items()}}
    return {"json": expected}


def avro_cases(client: SchemaRegistryClient, context: SerializationContext) -> Iterator[dict[str, Any]]:
    record, make = avro_record(4)
    schema = with_references(client, record)
    serializer = AvroSerializer(client, schema, conf=CONFIG)
    subjects = [f"{context.topic}-value", f"{context.topic}-evolved"]
    client.register_schema(subjects[1], Schema(json.dumps({**evolve(record), "namespace": "generated"}), "AVRO"))
    for value, expected in (make() for _ in range(VALUES_PER_SCHEMA)):
        yield {
            "format": "avro",
            "schema": schema.schema_str,
            "hex": serializer(value, context).hex(),
            "json": expected,
            "input": as_input(value, expected),
            "subjects": subjects,
        }


def decimal_cases(client: SchemaRegistryClient, context: SerializationContext) -> Iterator[dict[str, Any]]:
    """Yields values of a schema that is only a decimal. For that, the serializer takes the unscaled bytes."""
    scale = rng.randrange(4)
    schema = json.dumps({"type": "bytes", "logicalType": "decimal", "precision": 19, "scale": scale})
    serializer = AvroSerializer(client, schema, conf=CONFIG)
    for unscaled in (integer(64) for _ in range(VALUES_PER_SCHEMA)):
        value = unscaled.to_bytes(max(unscaled, ~unscaled).bit_length() // 8 + 1, "big", signed=True)
        expected = f"{decimal.Decimal(unscaled).scaleb(-scale):.{scale}f}"
        yield {
            "format": "decimal",
            "schema": schema,
            "hex": serializer(value, context).hex(),
            "json": expected,
            "input": {"json": expected},
            "subjects": [f"{context.topic}-value"],
        }


# A Protobuf type is its name, and a function that returns a value in the JSON mapping.

PROTO_KEYS = [
    ("string", text),
    ("bool", lambda: rng.random() < 0.5),
    *((name, lambda: integer(32)) for name in ("int32", "sint32", "sfixed32")),
    *((name, lambda: integer(64)) for name in ("int64", "sint64", "sfixed64")),
    *((name, lambda: integer(32) + 2**31) for name in ("uint32", "fixed32")),
    *((name, lambda: integer(64) + 2**63) for name in ("uint64", "fixed64")),
]
PROTO_VALUES = [
    *PROTO_KEYS,
    ("float", lambda: real()[1]),
    ("double", lambda: real()[1]),
    ("bytes", lambda: binary()[1]),
    ("Colour", lambda: rng.choice(["NONE", "RED", "NEGATIVE", 77])),
    ("google.protobuf.Timestamp", lambda: f"{rng.randint(1000, 9999)}-02-28T23:59:59{fraction()}Z"),
    ("google.protobuf.Duration", lambda: f"{rng.randint(-(10**9), 10**9)}{fraction()}s"),
    ("google.protobuf.Int64Value", lambda: integer(64)),
    ("google.protobuf.StringValue", text),
]


def fraction():
    return rng.choice(["", ".5", ".000001", ".123456789"])


def proto_field(types):
    """Returns a field's declaration without its number, and its function."""
    name, (kind, make), (key, make_key) = next(names).lower(), rng.choice(types), rng.choice(PROTO_KEYS)

    def entries():
        keys = [make_key() for _ in range(rng.randrange(3))]
        return {it if isinstance(it, str) else json.dumps(it): make() for it in keys}

    return name, *rng.choice([
        (f"{kind} {name} = #;", make),
        (f"{kind} {name} = # [deprecated = true];", make),
        (f"optional {kind} {name} = #;", make),
        (f"oneof one_{name} {{ {kind} {name} = #; }}", make),
        (f"repeated {kind} {name} = #;", lambda: [make() for _ in range(rng.randrange(3))]),
        (f"map<{key}, {kind}> {name} = #;", entries),
    ])


def proto_message(scope, depth, messages):
    """Returns a message's source, and adds it and its nested ones to `messages`."""
    name = next(names)
    # Nested messages come first. After a map field, Python's message indexes differ from Java's.
    nested = [proto_message(f"{scope}.{name}", depth - 1, messages) for _ in range(rng.randrange(3) if depth else 0)]
    fields = [proto_field(PROTO_VALUES + messages[-3:] * 3) for _ in range(rng.randint(1, 6))]
    numbers = rng.sample([*range(1, 20), 2047, 2048, 536_870_911], len(fields))
    lines = [line.replace("#", str(number)) for (_, line, _), number in zip(fields, numbers)]
    messages.append((f"{scope}.{name}", lambda: {field: make() for field, _, make in fields if rng.random() < 0.7}))
    return f"message {name} {{\n" + "\n".join(nested + lines) + "\n}"


def proto_file(body: str, imports: list[str]) -> str:
    known = {"Timestamp": "timestamp", "Duration": "duration", "Value ": "wrappers", "Value>": "wrappers"}
    files = sorted({f"google/protobuf/{file}.proto" for word, file in known.items() if word in body})
    return "\n".join(['syntax = "proto3";\npackage generated;', *(f'import "{it}";' for it in files + imports), body])


def compile_proto(sources: dict[str, str]) -> descriptor_pool.DescriptorPool:
    with tempfile.TemporaryDirectory() as folder:
        for name, source in sources.items():
            pathlib.Path(folder, name).write_text(source)
        includes = [f"-I{folder}", f"-I{pathlib.Path(grpc_tools.__file__).parent / '_proto'}"]
        assert protoc.main(["protoc", *includes, "--include_imports", f"-o{folder}/set", *sources]) == 0
        files = descriptor_pb2.FileDescriptorSet.FromString(pathlib.Path(folder, "set").read_bytes())
    pool = descriptor_pool.DescriptorPool()
    for file in files.file:
        pool.AddSerializedFile(file.SerializeToString())
    return pool


def protobuf_cases(client: SchemaRegistryClient, context: SerializationContext) -> Iterator[dict[str, Any]]:
    messages, file = [], f"{context.topic}.proto"
    colour = "enum Colour { NONE = 0; RED = 1; NEGATIVE = -1; }\n"
    imported = proto_file(colour + proto_message("generated", 1, messages), [])
    imported_messages = len(messages)
    schema = proto_file("\n".join(proto_message("generated", 2, messages) for _ in range(rng.randint(1, 3))), [file])
    pool = compile_proto({file: imported, "generated.proto": schema})
    client.register_schema(file, Schema(imported, "PROTOBUF"))
    root = Schema(schema, "PROTOBUF", [SchemaReference(file, file, 1)])
    registered = client.register_schema_full_response(f"{context.topic}-value", root)
    # The registry has the schemas' text, as from Java. This serializer would register binary descriptors.
    client = mock.Mock(**{"register_schema_full_response.return_value": registered})
    for name, make in rng.choices(messages[imported_messages:], k=VALUES_PER_SCHEMA):
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(name))
        message = json_format.ParseDict(make(), kind())
        expected = json_format.MessageToDict(
            message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
        )
        value = ProtobufSerializer(kind, client, CONFIG)(message, context)
        yield {"format": "protobuf", "schema": schema, "hex": value.hex(), "json": expected}


def write(client: SchemaRegistryClient, seed: str, schemas: str) -> list[dict[str, Any]]:
    rng.seed(int(seed))
    cases = []
    for number, generate in itertools.product(range(int(schemas)), (avro_cases, decimal_cases, protobuf_cases)):
        cases.extend(generate(client, SerializationContext(f"{generate.__name__}-{number}", MessageField.VALUE)))
    return cases


def compare(client: SchemaRegistryClient, file: str) -> list[dict[str, Any]]:
    @functools.cache
    def deserializer(schema_id: int) -> AvroDeserializer:
        return AvroDeserializer(client, client.get_schema(schema_id), conf=CONFIG)

    def read(pair: dict[str, str]) -> dict[str, str]:
        """Returns both values as text, in which NaN equals itself."""
        deserialize = deserializer(int(pair["ours"][2:10], 16))
        values = {side: deserialize(bytes.fromhex(pair[side])) for side in pair}
        return {side: json.dumps(value, sort_keys=True, default=repr) for side, value in values.items()}

    pairs = map(read, json.loads(pathlib.Path(file).read_text()))
    return [pair for pair in pairs if pair["ours"] != pair["theirs"]]


if __name__ == "__main__":
    decimal.getcontext().prec = 200
    action = {"write": write, "compare": compare}[sys.argv[1]]
    print(json.dumps(action(SchemaRegistryClient({"url": sys.argv[2]}), *sys.argv[3:])))
