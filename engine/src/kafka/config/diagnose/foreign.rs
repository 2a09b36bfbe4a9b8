//! A table of properties that other clients have and librdkafka does not, with what to use here.
//!
//! It covers all properties of the Java consumer and producer (Kafka 4.1), and those of Kafka Streams, Spring and the
//! Parallel Consumer that have a counterpart here. It omits names that librdkafka has, even in another spelling:
//! `names` finds those.

/// How another client's property is treated.
#[derive(Clone, Copy, Debug)]
pub(super) enum Treatment {
    /// Accepted without effect, for this reason.
    Unneeded(&'static str),
    /// Accepted as this property of librdkafka, which has the same unit and meaning.
    Same(&'static str),
    /// Rejected with this advice, since the user relies on the property for a guarantee, a credential or a behaviour.
    /// The listed values are accepted, because they change nothing here.
    Refused(&'static str, &'static [&'static str]),
}

use Treatment::{Refused, Same, Unneeded};

/// Rejects a property, whatever its value.
const fn reject(instead: &'static str) -> Treatment {
    Refused(instead, &[])
}

/// The only accepted value of a property that lists classes: empty.
const NO_CLASS: &[&str] = &[""];

/// Reasons why a property is not needed here.
const UNNEEDED_SERDE: Treatment =
    Unneeded("handlers receive and return raw bytes, and `keyway::decode` deserializes them");
const UNNEEDED_METRICS: Treatment = Unneeded("metrics are published through the `metrics` crate");
const HANDLED_BY_OPENSSL: Treatment = Unneeded("OpenSSL handles this setting");
const BROKER_ONLY: Treatment = Unneeded("only brokers need it");
const UNNEEDED_SEND_TIMEOUT: Treatment = Unneeded("outputs wait for their broker indefinitely");
const UNNEEDED_PARTITIONER: Treatment =
    Unneeded("`partitioner` decides which partition a key goes to");
const UNNEEDED_SCHEMA_REGISTRY: Treatment =
    Unneeded("it is for the crate keyway-registry, or --schema-registry");
const UNNEEDED_TOKEN_REFRESH: Treatment =
    Unneeded("Keyway's `oauth_token` supplies tokens on demand");

/// Properties that are not needed but are still rejected, since users may rely on them for access or security.
const USE_OAUTH_TOKEN: Treatment = Refused(
    "leave it out: Keyway's `oauth_token` supplies tokens on demand",
    NO_CLASS,
);
const REJECT_SECURITY_PROVIDER: Treatment =
    Refused("leave it out: OpenSSL handles this setting", NO_CLASS);
const REJECT_TRUSTSTORE: Treatment =
    reject("leave it out: `ssl.ca.location` takes a file in PEM, which has no password");

/// Advice shared by several rejected properties.
const USE_CONCURRENCY: Treatment = reject("use Keyway's `concurrency`");
const USE_COMMIT_INTERVAL: Treatment = reject("use Keyway's `commit_interval`");
const USE_TRANSACTIONS: &str = "use `CommitMode::Transactional`";
const USE_RETRY: Treatment = reject("use Keyway's `retry`");

/// Each property's name, normalized by `names::normalize`, with its treatment. A trailing `*` matches any suffix.
pub(super) const FOREIGN_PROPERTIES: &[(&str, Treatment)] = &[
    // ---- Java's consumer ----
    ("auto.include.jmx.reporter", UNNEEDED_METRICS),
    (
        "bootstrap.resolve.timeout.ms",
        Unneeded("DNS lookups are retried until they succeed"),
    ),
    (
        "default.api.timeout.ms",
        Unneeded("`socket.timeout.ms` bounds each request, and Keyway's `commit_timeout` a commit"),
    ),
    (
        "exclude.internal.topics",
        Unneeded("Kafka's internal topics are read only if subscribed to by name"),
    ),
    ("fetch.max.wait.ms", Same("fetch.wait.max.ms")),
    (
        "interceptor.classes",
        Refused("use Keyway's `observer`", NO_CLASS),
    ),
    ("internal.*", Unneeded("it is internal to the Java client")),
    ("key.deserializer", UNNEEDED_SERDE),
    (
        "max.poll.records",
        Unneeded(
            "`concurrency` sets how many records run at once, `partition_buffer` how many are buffered",
        ),
    ),
    ("value.deserializer", UNNEEDED_SERDE),
    // ---- Java's producer ----
    (
        "buffer.memory",
        Unneeded("Keyway's `memory_budget` bounds in-flight outputs"),
    ),
    ("compression.gzip.level", reject("use `compression.level`")),
    ("compression.lz4.level", reject("use `compression.level`")),
    ("compression.zstd.level", reject("use `compression.level`")),
    ("key.serializer", UNNEEDED_SERDE),
    ("max.block.ms", UNNEEDED_SEND_TIMEOUT),
    ("max.request.size", Same("message.max.bytes")),
    (
        "metadata.max.idle.ms",
        Unneeded("unused topics are dropped from the metadata cache"),
    ),
    (
        "partitioner.adaptive.partitioning.enable",
        UNNEEDED_PARTITIONER,
    ),
    ("partitioner.availability.timeout.ms", UNNEEDED_PARTITIONER),
    ("partitioner.class", Refused("use `partitioner`", NO_CLASS)),
    (
        "partitioner.ignore.keys",
        Refused("use `partitioner` with the value `random`", &["false"]),
    ),
    (
        "transaction.two.phase.commit.enable",
        Refused(USE_TRANSACTIONS, &["false"]),
    ),
    ("value.serializer", UNNEEDED_SERDE),
    // ---- Java's consumer and producer ----
    (
        "config.providers*",
        reject("leave it out: read the secret before creating the client"),
    ),
    ("default.list.*", UNNEEDED_SERDE),
    ("metric.reporters", UNNEEDED_METRICS),
    ("metrics.*", UNNEEDED_METRICS),
    ("rebalance.timeout.ms", reject("use `max.poll.interval.ms`")),
    ("receive.buffer.bytes", Same("socket.receive.buffer.bytes")),
    ("send.buffer.bytes", Same("socket.send.buffer.bytes")),
    (
        "socket.connection.setup.timeout.max.ms",
        Unneeded("`socket.connection.setup.timeout.ms` bounds each attempt"),
    ),
    // ---- authentication ----
    ("sasl.client.callback.handler.class", USE_OAUTH_TOKEN),
    (
        "sasl.jaas.config",
        reject(
            "use `sasl.username` and `sasl.password`, or for MSK IAM a token provider, since only the usual options of the login modules for PLAIN, SCRAM and OAUTHBEARER are understood",
        ),
    ),
    (
        "sasl.kerberos.ticket.renew.*",
        Unneeded("`sasl.kerberos.min.time.before.relogin` sets how often the ticket is renewed"),
    ),
    ("sasl.login.callback.handler.class", USE_OAUTH_TOKEN),
    ("sasl.login.class", USE_OAUTH_TOKEN),
    ("sasl.login.*", UNNEEDED_TOKEN_REFRESH),
    ("sasl.oauthbearer.access.token.*", USE_OAUTH_TOKEN),
    ("sasl.oauthbearer.audience", USE_OAUTH_TOKEN),
    ("sasl.oauthbearer.clock.skew.seconds", BROKER_ONLY),
    ("sasl.oauthbearer.expected.*", BROKER_ONLY),
    ("sasl.oauthbearer.header.urlencode", UNNEEDED_TOKEN_REFRESH),
    ("sasl.oauthbearer.iat.validation.*", BROKER_ONLY),
    ("sasl.oauthbearer.jti.validation.*", BROKER_ONLY),
    ("sasl.oauthbearer.jwks.*", BROKER_ONLY),
    ("sasl.oauthbearer.jwt.*", USE_OAUTH_TOKEN),
    ("sasl.oauthbearer.scope.claim.name", USE_OAUTH_TOKEN),
    ("sasl.server.*", BROKER_ONLY),
    ("security.providers", REJECT_SECURITY_PROVIDER),
    // ---- TLS ----
    ("ssl.client.auth", BROKER_ONLY),
    (
        "ssl.enabled.protocols",
        Refused(
            "leave it out: OpenSSL and the broker negotiate the latest common version, TLS 1.2 or later",
            &["TLSv1.2", "TLSv1.2,TLSv1.3", "TLSv1.3,TLSv1.2"],
        ),
    ),
    ("ssl.engine.factory.class", REJECT_SECURITY_PROVIDER),
    ("ssl.keymanager.algorithm", HANDLED_BY_OPENSSL),
    (
        "ssl.keystore.certificate.chain",
        reject("use `ssl.certificate.pem`"),
    ),
    ("ssl.keystore.key", reject("use `ssl.key.pem`")),
    (
        "ssl.keystore.type",
        Refused(
            "use a keystore of type PEM or PKCS12, and with PEM don't also set librdkafka's properties for the key and the certificate",
            &["PKCS12"],
        ),
    ),
    ("ssl.protocol", HANDLED_BY_OPENSSL),
    ("ssl.provider", REJECT_SECURITY_PROVIDER),
    ("ssl.secure.random.implementation", HANDLED_BY_OPENSSL),
    ("ssl.trustmanager.algorithm", HANDLED_BY_OPENSSL),
    ("ssl.truststore.certificates", reject("use `ssl.ca.pem`")),
    (
        "ssl.truststore.location",
        reject("use `ssl.ca.location` with a file in PEM"),
    ),
    ("ssl.truststore.password", REJECT_TRUSTSTORE),
    ("ssl.truststore.type", REJECT_TRUSTSTORE),
    // ---- schema registries ----
    ("auto.register.schemas", UNNEEDED_SCHEMA_REGISTRY),
    ("avro.*", UNNEEDED_SCHEMA_REGISTRY),
    ("basic.auth.*", UNNEEDED_SCHEMA_REGISTRY),
    ("bearer.auth.*", UNNEEDED_SCHEMA_REGISTRY),
    ("schema.registry.*", UNNEEDED_SCHEMA_REGISTRY),
    ("key.subject.name.strategy", UNNEEDED_SCHEMA_REGISTRY),
    ("specific.avro.reader", UNNEEDED_SCHEMA_REGISTRY),
    ("use.latest.version", UNNEEDED_SCHEMA_REGISTRY),
    ("value.subject.name.strategy", UNNEEDED_SCHEMA_REGISTRY),
    // ---- Kafka Streams ----
    ("application.id", reject("use `group.id`")),
    ("commit.interval.ms", USE_COMMIT_INTERVAL),
    ("num.stream.threads", USE_CONCURRENCY),
    ("processing.guarantee", reject(USE_TRANSACTIONS)),
    (
        "statestore.cache.max.bytes",
        reject("use Keyway's `memory_budget`"),
    ),
    // ---- Spring ----
    ("listener.ack.*", USE_COMMIT_INTERVAL),
    ("listener.concurrency", USE_CONCURRENCY),
    ("spring.deserializer.*", UNNEEDED_SERDE),
    ("spring.json.*", UNNEEDED_SERDE),
    ("listener.type", reject("use Keyway's `batch_handler`")),
    // ---- the Parallel Consumer ----
    ("batch.size.records", reject("use Keyway's `batch_max`")),
    ("commit.interval", USE_COMMIT_INTERVAL),
    (
        "commit.lock.acquisition.timeout",
        reject("leave it out: a program can set `commit_timeout`"),
    ),
    ("commit.mode", reject("use Keyway's `commit_mode`")),
    ("default.message.retry.delay", USE_RETRY),
    (
        "drain.timeout",
        reject("set the timeout with `Engine::drain`"),
    ),
    (
        "invalid.offset.metadata.policy",
        reject(
            "leave it out: `keyway group scrub` clears unusable metadata, and a program can set `bad_metadata`",
        ),
    ),
    (
        "managed.executor.service",
        reject("leave it out: Keyway has threads of its own"),
    ),
    ("max.concurrency", USE_CONCURRENCY),
    (
        "message.buffer.size",
        reject("use Keyway's `partition_buffer`"),
    ),
    ("meter.registry", UNNEEDED_METRICS),
    (
        "offset.commit.timeout",
        reject("leave it out: a program can set `commit_timeout`"),
    ),
    ("ordering", reject("use Keyway's `ordering`")),
    ("retry.delay.provider", USE_RETRY),
    ("send.timeout", UNNEEDED_SEND_TIMEOUT),
    (
        "shutdown.timeout",
        reject("set the timeout with `Engine::stop`"),
    ),
    // ---- informal names ----
    ("brokers", reject("use `bootstrap.servers`")),
    ("broker.list", reject("use `bootstrap.servers`")),
    ("commit.offset", USE_COMMIT_INTERVAL),
    ("concurrency", USE_CONCURRENCY),
    ("group", reject("use `group.id`")),
    ("password", reject("use `sasl.password`")),
    ("topic", reject("use Keyway's `topics`")),
    ("topics", reject("use Keyway's `topics`")),
    ("username", reject("use `sasl.username`")),
    (
        "zookeeper.connect",
        reject("use `bootstrap.servers`, with the addresses of brokers"),
    ),
];
