"""Confluent's own serializers and deserializers, as the reference for keyway-registry.

    serializers.py write URL   registers the schemas, and prints {format: [hex of a v1 value, hex of a v2 value]}
    serializers.py read URL    reads {format: [hex, ..]} from stdin, and prints {format: [decoded value, ..]}

The subject of a format is FORMAT-value. Each schema references that of a customer, and version 2 adds a note.
"""

import json
import pathlib
import sys
import tempfile

from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import (
    descriptor_pb2,
    descriptor_pool,
    json_format,
    message_factory,
)
from grpc_tools import protoc

SCHEMAS = pathlib.Path(__file__).parent / "schemas"
CONFIG = {"subject.name.strategy": topic_subject_name_strategy}
ORDERS = {
    1: {"id": "a", "cents": 100, "customer": {"name": "Zoë"}},
    2: {"id": "b", "cents": -7, "customer": {"name": "Ann"}, "note": "gift"},
}


def context(name):
    return SerializationContext(name, MessageField.VALUE)


def reference(client, name, schema):
    client.register_schema(name, schema)
    return [SchemaReference(name, name, 1)]


def write_avro(client, version):
    fields = [{"name": "name", "type": "string"}]
    customer = {"type": "record", "name": "Customer", "namespace": "crm", "fields": fields}
    references = reference(client, "crm.Customer", Schema(json.dumps(customer), "AVRO"))
    fields = [
        {"name": "id", "type": "string"},
        {"name": "cents", "type": "int"},
        {"name": "customer", "type": "crm.Customer"},
    ]
    if version == 2:
        fields.append({"name": "note", "type": ["null", "string"], "default": None})
    order = {"type": "record", "name": "Order", "namespace": "shop", "fields": fields}
    serializer = AvroSerializer(client, Schema(json.dumps(order), "AVRO", references), conf=CONFIG)
    return serializer(ORDERS[version], context("avro"))


def write_json(client, version):
    customer = {"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]}
    references = reference(client, "customer.json", Schema(json.dumps(customer), "JSON"))
    properties = {"id": {"type": "string"}, "cents": {"type": "integer"}, "customer": {"$ref": "customer.json"}}
    if version == 2:
        properties["note"] = {"type": "string"}
    order = {"title": "Order", "type": "object", "properties": properties}
    serializer = JSONSerializer(Schema(json.dumps(order), "JSON", references), client, conf=CONFIG)
    return serializer(ORDERS[version], context("json"))


def order_class(version):
    with tempfile.NamedTemporaryFile() as output:
        includes = [f"-I{SCHEMAS}", f"-I{SCHEMAS}/v{version}"]
        arguments = ["protoc", *includes[::-1], "--include_imports", f"-o{output.name}", "order.proto"]
        assert protoc.main(arguments) == 0
        files = descriptor_pb2.FileDescriptorSet.FromString(output.read())
    pool = descriptor_pool.DescriptorPool()
    for file in files.file:
        pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def write_protobuf(client, version):
    order = order_class(version)
    serializer = ProtobufSerializer(order, client, CONFIG)
    return serializer(json_format.ParseDict(ORDERS[version], order()), context("protobuf"))


def write(client):
    writers = {"avro": write_avro, "json": write_json, "protobuf": write_protobuf}
    return {name: [writer(client, version).hex() for version in ORDERS] for name, writer in writers.items()}


def read(client):
    protobuf = ProtobufDeserializer(order_class(2), CONFIG, client)
    readers = {
        "avro": AvroDeserializer(client, conf=CONFIG),
        "json": JSONDeserializer(None, schema_registry_client=client, conf=CONFIG),
        "protobuf": lambda value, where: json_format.MessageToDict(protobuf(value, where)),
    }
    values = json.load(sys.stdin)
    return {name: [readers[name](bytes.fromhex(it), context(name)) for it in values[name]] for name in values}


if __name__ == "__main__":
    action = {"write": write, "read": read}[sys.argv[1]]
    print(json.dumps(action(SchemaRegistryClient({"url": sys.argv[2]}))))
