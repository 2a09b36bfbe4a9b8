# A broker, a stream of orders, and a group that processes them. In this folder:
#
#   docker compose up     then open http://localhost:9464 (a member) and http://localhost:9465 (the whole group)
#
# docs/deployment.md has things to try.
name: keyway

x-keyway: &keyway
  image: ${KEYWAY_IMAGE:-keyway}
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  depends_on:
    topics: { condition: service_completed_successfully }

x-member: &member
  <<: *keyway
  command: [run]
  environment: { KEYWAY_FILE: /etc/keyway/keyway.toml }
  # Mount the folder: editors replace the file, and a file mount would keep showing the old one.
  volumes: ["./compose:/etc/keyway:ro,z"]

services:
  billing:
    <<: *member
    build: { context: .., dockerfile: Containerfile }
    ports: ["127.0.0.1:${MEMBER_PORT:-9464}:9464"]

  # Additional members, without a host port: docker compose up --scale more=2
  more:
    <<: *member
    scale: 0

  group:
    <<: *keyway
    command: [group, serve, --brokers, "kafka:9092", --group, billing, --http, "*:9464"]
    ports: ["127.0.0.1:${GROUP_PORT:-9465}:9464"]

  kafka:
    image: &kafka apache/kafka:4.4.0
    attach: false
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 1
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_LOG_RETENTION_HOURS: 1
      KAFKA_LOG_ROLL_HOURS: 1

  # Kafka's tool waits a minute for the broker, which a busy machine can exceed.
  topics:
    image: *kafka
    attach: false
    depends_on: [kafka]
    entrypoint: [sh, -ec]
    command:
      - |
        create() {
          java -XX:TieredStopAtLevel=1 -cp '/opt/kafka/libs/*' org.apache.kafka.tools.TopicCommand \
            --bootstrap-server kafka:9092 --create --if-not-exists --partitions 6 --topic "$$1"
        }
        create orders || create orders || create orders
        create orders.dead

  # 200 orders a second from 1,000 customers.
  orders:
    image: *kafka
    depends_on:
      topics: { condition: service_completed_successfully }
    # It prints a line for each record.
    logging: { driver: none }
    attach: false
    entrypoint: [java, -cp, "/opt/kafka/libs/*", org.apache.kafka.tools.VerifiableProducer]
    command: [--bootstrap-server, "kafka:9092", --topic, orders, --throughput, "200", --repeating-keys, "1000"]
