//! `keyway run` with an OTLP receiver in the test's process, which reads requests with OpenTelemetry's protobuf types.

use std::process::Command;

use keyway::testing::MockBroker;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::metrics::v1::{metric::Data, number_data_point};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, span::SpanKind};
use prost::Message;

use crate::common::{file, keyway, silent};
use crate::http::{OK, Request, Server, certificate, over_tls};

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const SENDER: &str = "00-000000000000000000000000000000aa-00000000000000bb-01";

fn server() -> Server {
    Server::start(|_| OK.to_owned())
}

/// Returns a broker with one record from [`SENDER`] in the topic `in`.
fn broker() -> MockBroker {
    let broker = MockBroker::start(1).unwrap();
    for topic in ["in", "out"] {
        broker.create_topic(topic, 1).unwrap();
    }
    let headers = [
        ("traceparent", Some(SENDER.as_bytes())),
        ("tracestate", Some(b"a=1")),
    ];
    broker
        .produce_with_headers("in", 0, b"v", &headers)
        .unwrap();
    broker
}

fn first_of(broker: &MockBroker, topic: &str, options: &str) -> Command {
    let brokers = broker.bootstrap();
    keyway(&format!(
        "run --brokers {brokers} --group {topic} --topic {topic} --records 1 {options}"
    ))
}

fn generated(endpoint: &str) -> Command {
    let mut command = keyway("run --brokers mock --generate 20,5,10 --records 20 --handler noop");
    command.env(ENDPOINT, endpoint);
    command
}

/// Runs the command, which has to exit with `code`. Returns its log.
fn log_of(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn resources(requests: &[Request]) -> impl Iterator<Item = ResourceSpans> {
    requests.iter().flat_map(|request| {
        assert_eq!(request.line, "POST /v1/traces HTTP/1.1");
        assert_eq!(request.header("content-type"), "application/x-protobuf");
        ExportTraceServiceRequest::decode(&*request.body)
            .unwrap()
            .resource_spans
    })
}

fn spans(requests: &[Request], name: &str) -> Vec<Span> {
    let scopes = resources(requests).flat_map(|resource| resource.scope_spans);
    let spans = scopes.flat_map(|scope| scope.spans);
    spans.filter(|span| span.name.starts_with(name)).collect()
}

fn text<'a>(attributes: &'a [KeyValue], name: &str) -> Option<&'a str> {
    match &attributes
        .iter()
        .find(|it| it.key == name)?
        .value
        .as_ref()?
        .value
    {
        Some(Value::StringValue(text)) => Some(text),
        other => panic!("{name}: {other:?}"),
    }
}

fn traceparent(trace: &[u8], span: &[u8]) -> String {
    format!("00-{}-{}-01", hex::encode(trace), hex::encode(span))
}

#[test]
fn a_trace_goes_through_two_groups_to_a_server_and_a_child() {
    let (broker, receiver, service, lines) = (broker(), server(), server(), file(""));
    let options = format!("--output out --handler {}", service.address);
    log_of(
        first_of(&broker, "in", &options).env(ENDPOINT, &receiver.address),
        0,
    );
    let child = format!(
        "exec:while read -r l; do echo \"$l\" >{}; echo ok; done",
        lines.path().display()
    );
    let mut second = first_of(&broker, "out", "--trace-parent --handler");
    log_of(second.arg(child).env(ENDPOINT, &receiver.address), 0);

    let requests = receiver.requests();
    assert_eq!(spans(&requests, "").len(), 3, "no commit at this level");
    let [first, send, second] =
        ["process in", "send out", "process out"].map(|name| spans(&requests, name).remove(0));
    assert_eq!(
        traceparent(&first.links[0].trace_id, &first.links[0].span_id),
        SENDER
    );
    assert_eq!(
        (&send.parent_span_id, &second.parent_span_id),
        (&first.span_id, &send.span_id)
    );
    assert_eq!(text(&send.attributes, "error.type"), None);
    let of = |span: &Span| traceparent(&first.trace_id, &span.span_id);
    assert_eq!(service.requests()[0].header("traceparent"), of(&first));
    let line: serde_json::Value = serde_json::from_reader(lines.reopen().unwrap()).unwrap();
    assert_eq!(
        line["headers"],
        serde_json::json!([["traceparent", of(&second)]])
    );
}

#[test]
fn without_an_export_a_server_gets_the_senders_context() {
    let (broker, service) = (broker(), server());
    log_of(
        first_of(&broker, "in", "--handler").arg(&service.address),
        0,
    );
    let request = service.requests().remove(0);
    assert_eq!(
        (request.header("traceparent"), request.header("tracestate")),
        (SENDER, "a=1")
    );
}

#[test]
fn spans_go_over_tls_with_headers_keys_commits_and_the_name_of_the_service() {
    let receiver = over_tls();
    let mut command = generated(
        &receiver
            .address
            .replace("http://127.0.0.1", "https://localhost"),
    );
    command.arg("--trace-keys").envs([
        ("SSL_CERT_FILE", certificate("localhost.pem").as_str()),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-team=blue"),
        ("OTEL_SERVICE_NAME", "billing"),
        ("RUST_LOG", "keyway::trace=debug"),
    ]);
    log_of(&mut command, 0);
    let requests = receiver.requests();
    assert_eq!(requests[0].header("x-team"), "blue");
    let resource = resources(&requests).find_map(|it| it.resource).unwrap();
    assert_eq!(text(&resource.attributes, "service.name"), Some("billing"));
    let attempts = spans(&requests, "process");
    let keys = attempts
        .iter()
        .filter_map(|span| text(&span.attributes, "messaging.kafka.message.key"));
    assert_eq!(keys.count(), 20);
    let commit = spans(&requests, "commit").pop().unwrap();
    assert_eq!(commit.kind(), SpanKind::Client);
    assert_eq!(
        text(&commit.attributes, "messaging.operation.type"),
        Some("settle")
    );
    assert_eq!(text(&commit.attributes, "error.type"), None);
}

#[test]
fn the_log_and_the_export_do_not_change_each_other() {
    let (broker, receiver) = (broker(), server());
    let options = "--handler fail:1 --retry 1ms,1,1ms,2 --dead-letter out --log json";
    let mut command = first_of(&broker, "in", options);
    let log = log_of(
        command
            .env(ENDPOINT, &receiver.address)
            .env("RUST_LOG", "warn,keyway::trace=info"),
        0,
    );
    assert!(
        log.contains("an attempt has failed") && !log.contains("messaging"),
        "{log}"
    );
    assert_eq!(spans(&receiver.requests(), "process").len(), 2);
    log_of(generated(&receiver.address).env("RUST_LOG", "error"), 0);
    assert_eq!(spans(&receiver.requests(), "process").len(), 20);
}

#[test]
fn metrics_count_every_record_whatever_is_sampled() {
    let receiver = server();
    let variables = [
        ("OTEL_METRICS_EXPORTER", "otlp"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
    ];
    log_of(
        generated(&receiver.address)
            .args(["--output", "out"])
            .envs(variables),
        0,
    );
    let request = receiver.requests().pop().unwrap();
    assert_eq!(request.line, "POST /v1/metrics HTTP/1.1");
    let request = ExportMetricsServiceRequest::decode(&*request.body).unwrap();
    let metrics = &request.resource_metrics[0].scope_metrics[0].metrics;
    let count = |name| match &metrics.iter().find(|it| it.name == name).unwrap().data {
        Some(Data::Histogram(times)) => times.data_points.iter().map(|it| it.count as i64).sum(),
        Some(Data::Sum(sum)) => match sum.data_points[0].value {
            Some(number_data_point::Value::AsInt(count)) => count,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    assert_eq!(count("messaging.process.duration"), 20);
    assert_eq!(count("messaging.client.consumed.messages"), 20);
    assert_eq!(count("messaging.client.sent.messages"), 20);
    assert!(count("messaging.client.operation.duration") > 20);
}

#[test]
fn a_receiver_that_refuses_every_request_is_one_warning_and_a_count() {
    let receiver = Server::start(|_| "403 Forbidden".to_owned());
    let log = log_of(
        generated(&receiver.address).env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "5"),
        0,
    );
    assert_eq!(log.matches("403 Forbidden").count(), 1, "{log}");
    assert!(
        log.contains("20 spans are lost") && !log.contains("ExportError"),
        "{log}"
    );
}

#[test]
fn a_receiver_that_never_answers_holds_up_neither_records_nor_the_end() {
    let (_port, address) = silent();
    let variables = [
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "120000"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "2"),
    ];
    let log = log_of(generated(&format!("http://{address}")).envs(variables), 0);
    assert!(
        log.contains("queue full") && log.contains("did not take the last spans"),
        "{log}"
    );
}

#[test]
fn a_wrong_variable_is_refused_by_its_name_without_its_value() {
    let receiver = server();
    for (name, value) in [
        (ENDPOINT, receiver.address.replace("http://", "").as_str()),
        (ENDPOINT, &receiver.address.replace("//", "//ann:secret@")),
        ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "soon"),
    ] {
        let log = log_of(generated(&receiver.address).env(name, value), 2);
        assert!(log.contains(name) && !log.contains(value), "{log}");
    }
    log_of(
        generated(&receiver.address).env("OTEL_SDK_DISABLED", "true"),
        0,
    );
    assert!(receiver.requests().is_empty());
}
