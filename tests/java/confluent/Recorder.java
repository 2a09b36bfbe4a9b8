// Records what Confluent's Java serializer writes for cases.json, as the reference for tests/interop/java_serializer.rs.
// The serializer is not on Maven Central, so the tests don't run it. recorded.json is from its version 8.3.1.
//
// With the jars of io.confluent:kafka-avro-serializer in libs/, and an empty registry:
//
//   java -cp 'libs/*' Recorder.java REGISTRY_URL cases.json > recorded.json

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import io.confluent.kafka.schemaregistry.client.rest.RestService;
import io.confluent.kafka.schemaregistry.client.rest.entities.requests.RegisterSchemaRequest;
import io.confluent.kafka.serializers.KafkaAvroSerializer;
import io.confluent.kafka.serializers.NonRecordContainer;
import java.io.File;
import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import java.util.Map;
import org.apache.avro.Conversions;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericRecordBuilder;

public class Recorder {
  /** The magic byte and the schema id. */
  private static final int PREFIX_BYTES = 5;

  public static void main(String[] arguments) throws Exception {
    String url = arguments[0];
    ObjectMapper json = new ObjectMapper();
    var rest = new RestService(url);
    var client = new CachedSchemaRegistryClient(rest, 100);
    var serializer = new KafkaAvroSerializer(client, Map.of(
        "schema.registry.url", url,
        "value.subject.name.strategy", "io.confluent.kafka.serializers.subject.TopicNameStrategy",
        "auto.register.schemas", false,
        "use.latest.version", true,
        "latest.compatibility.strict", false));
    ObjectNode payloads = json.createObjectNode();
    for (JsonNode entry : json.readTree(new File(arguments[1]))) {
      String subject = entry.get("subject").asText();
      ObjectNode request = json.createObjectNode().put("schema", entry.get("schema").toString());
      request.set("references", entry.get("references"));
      rest.registerSchema(json.treeToValue(request, RegisterSchemaRequest.class), subject, false);
      if (entry.has("value")) {
        Schema schema = (Schema) client.parseSchemaOrElseThrow(rest.getLatestVersion(subject)).rawSchema();
        Object datum = datum(schema, entry.get("value"));
        byte[] bytes = serializer.serialize(
            subject.replaceFirst("-value$", ""),
            datum instanceof ByteBuffer ? new NonRecordContainer(schema, datum) : datum);
        payloads.put(subject, HexFormat.of().formatHex(bytes, PREFIX_BYTES, bytes.length));
      }
    }
    System.out.println(payloads.toPrettyString());
  }

  /** Fails if a record has a field that its schema lacks. An omitted field gets its default. */
  private static Object datum(Schema schema, JsonNode value) {
    return switch (schema.getType()) {
      case RECORD -> {
        var record = new GenericRecordBuilder(schema);
        value.properties().forEach(field ->
            record.set(field.getKey(), datum(schema.getField(field.getKey()).schema(), field.getValue())));
        yield record.build();
      }
      case LONG -> value.asLong();
      case BYTES -> (schema.getLogicalType().getName().equals("decimal")
          ? new Conversions.DecimalConversion()
          : new Conversions.BigDecimalConversion())
          .toBytes(new BigDecimal(value.asText()), schema, schema.getLogicalType());
      default -> throw new IllegalArgumentException("no case has the type " + schema);
    };
  }
}
