//! `keyway run` against an OTLP receiver in the test process, which decodes requests with OpenTelemetry's protobuf
//! types.

use std::process::Command;

use keyway::testing::MockBroker;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use opentelemetry_proto::tonic::metrics::v1::{metric::Data, number_data_point};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, span::SpanKind};
use prost::Message;

use crate::common::{BINARY_VALUES, keyway, temp_file, unresponsive_port};
use crate::exec_child;
use crate::http::{OK, Request, Server, certificate, tls_server};

const ENDPOINT_VARIABLE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const SENDER_TRACEPARENT: &str = "00-000000000000000000000000000000aa-00000000000000bb-01";

fn ok_server() -> Server {
    Server::start(|_| OK.to_owned())
}

/// Returns a broker whose topic `in` has one record with the trace context [`SENDER_TRACEPARENT`].
fn traced_broker() -> MockBroker {
    let broker = MockBroker::start(1).unwrap();
    for topic in ["in", "out"] {
        broker.create_topic(topic, 1).unwrap();
    }
    let headers = [
        ("traceparent", Some(SENDER_TRACEPARENT.as_bytes())),
        ("tracestate", Some(b"a=1")),
    ];
    broker
        .produce_with_headers("in", 0, b"v", &headers)
        .unwrap();
    broker
}

fn run_one_record(broker: &MockBroker, topic: &str, options: &str) -> Command {
    let brokers = broker.bootstrap();
    keyway(&format!(
        "run --brokers {brokers} --group {topic} --topic {topic} --records 1 {options}"
    ))
}

fn run_generated(endpoint: &str) -> Command {
    let mut command = keyway("run --brokers mock --generate 20,5,10 --records 20 --handler noop");
    command.env(ENDPOINT_VARIABLE, endpoint);
    command
}

/// Runs the command and asserts that it exits with `code`. Returns its log.
fn run_for_log(command: &mut Command, code: i32) -> String {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn exported_resources(requests: &[Request]) -> impl Iterator<Item = ResourceSpans> {
    requests.iter().flat_map(|request| {
        assert_eq!(request.line, "POST /v1/traces HTTP/1.1");
        assert_eq!(request.header("content-type"), "application/x-protobuf");
        ExportTraceServiceRequest::decode(&*request.body)
            .unwrap()
            .resource_spans
    })
}

fn spans_named(requests: &[Request], name: &str) -> Vec<Span> {
    let scopes = exported_resources(requests).flat_map(|resource| resource.scope_spans);
    let spans = scopes.flat_map(|scope| scope.spans);
    spans.filter(|span| span.name.starts_with(name)).collect()
}

fn string_attribute<'a>(attributes: &'a [KeyValue], name: &str) -> Option<&'a str> {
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
fn trace_propagates_through_groups_and_handlers() {
    let (broker, receiver, service, lines) =
        (traced_broker(), ok_server(), ok_server(), temp_file(""));
    let options = format!("--output out {BINARY_VALUES} --handler {}", service.address);
    run_for_log(
        run_one_record(&broker, "in", &options).env(ENDPOINT_VARIABLE, &receiver.address),
        0,
    );
    let child = exec_child::handler(&format!(
        "while read -r line; do echo \"$line\" >{}; respond done; done",
        lines.path().display()
    ));
    let mut second = run_one_record(&broker, "out", "--trace-parent --handler");
    run_for_log(
        second.arg(child).env(ENDPOINT_VARIABLE, &receiver.address),
        0,
    );

    let requests = receiver.requests();
    assert_eq!(
        spans_named(&requests, "").len(),
        3,
        "commit spans are off at this log level"
    );
    let [first, send, second] = ["process in", "send out", "process out"]
        .map(|name| spans_named(&requests, name).remove(0));
    assert_eq!(
        traceparent(&first.links[0].trace_id, &first.links[0].span_id),
        SENDER_TRACEPARENT
    );
    assert_eq!(
        (&send.parent_span_id, &second.parent_span_id),
        (&first.span_id, &send.span_id)
    );
    assert_eq!(string_attribute(&send.attributes, "error.type"), None);
    let of = |span: &Span| traceparent(&first.trace_id, &span.span_id);
    assert_eq!(service.requests()[0].header("traceparent"), of(&first));
    let line: serde_json::Value = serde_json::from_reader(lines.reopen().unwrap()).unwrap();
    assert_eq!(
        line["headers"],
        serde_json::json!([["traceparent", of(&second)]])
    );
}

#[test]
fn context_is_forwarded_without_exporter() {
    let (broker, service) = (traced_broker(), ok_server());
    run_for_log(
        run_one_record(&broker, "in", "--handler").args([&service.address, BINARY_VALUES]),
        0,
    );
    let request = service.requests().remove(0);
    assert_eq!(
        (request.header("traceparent"), request.header("tracestate")),
        (SENDER_TRACEPARENT, "a=1")
    );
}

#[test]
fn exports_with_utf16_ssl_cert_file() {
    let (receiver, ca) = (tls_server(), crate::http::utf16_certificate());
    let url = receiver
        .address
        .replace("http://127.0.0.1", "https://localhost");
    run_for_log(run_generated(&url).env("SSL_CERT_FILE", ca.path()), 0);
    assert!(!receiver.requests().is_empty());
}

#[test]
fn certificate_variable_replaces_system_roots() {
    const GENERAL: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";
    const OF_TRACES: &str = "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE";
    let receiver = tls_server();
    let url = receiver
        .address
        .replace("http://127.0.0.1", "https://localhost");
    let (right, wrong) = (certificate("localhost.pem"), certificate("other.pem"));
    for (variables, is_trusted) in [
        ([("SSL_CERT_FILE", &wrong), (GENERAL, &right)], true),
        ([(GENERAL, &wrong), (OF_TRACES, &right)], true),
        ([("SSL_CERT_FILE", &right), (GENERAL, &wrong)], false),
    ] {
        let log = run_for_log(run_generated(&url).envs(variables), 0);
        assert_eq!(receiver.requests().is_empty(), !is_trusted, "{log}");
    }
    let not_pem = temp_file("no certificate");
    let log = run_for_log(run_generated(&url).env(GENERAL, not_pem.path()), 2);
    assert!(log.contains(GENERAL), "{log}");
}

#[test]
fn exports_over_tls_with_all_options() {
    let receiver = tls_server();
    let mut command = run_generated(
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
    run_for_log(&mut command, 0);
    let requests = receiver.requests();
    assert_eq!(requests[0].header("x-team"), "blue");
    let resource = exported_resources(&requests)
        .find_map(|it| it.resource)
        .unwrap();
    assert_eq!(
        string_attribute(&resource.attributes, "service.name"),
        Some("billing")
    );
    let attempts = spans_named(&requests, "process");
    let keys = attempts
        .iter()
        .filter_map(|span| string_attribute(&span.attributes, "kafka.message.key"));
    assert_eq!(keys.count(), 20);
    let commit = spans_named(&requests, "commit").pop().unwrap();
    assert_eq!(commit.kind(), SpanKind::Client);
    assert_eq!(
        string_attribute(&commit.attributes, "messaging.operation.type"),
        Some("settle")
    );
    assert_eq!(string_attribute(&commit.attributes, "error.type"), None);
}

#[test]
fn log_filter_and_export_are_independent() {
    let (broker, receiver) = (traced_broker(), ok_server());
    let options = "--handler fail:1 --retry 1ms,1,1ms,2 --dead-letter out --log json";
    let mut command = run_one_record(&broker, "in", options);
    let log = run_for_log(
        command
            .env(ENDPOINT_VARIABLE, &receiver.address)
            .env("RUST_LOG", "warn,keyway::trace=info"),
        0,
    );
    assert!(
        log.contains("an attempt has failed") && !log.contains("messaging"),
        "{log}"
    );
    assert_eq!(spans_named(&receiver.requests(), "process").len(), 2);
    run_for_log(run_generated(&receiver.address).env("RUST_LOG", "error"), 0);
    assert_eq!(spans_named(&receiver.requests(), "process").len(), 20);
}

#[test]
fn metrics_ignore_sampling() {
    let receiver = ok_server();
    let variables = [
        ("OTEL_METRICS_EXPORTER", "otlp"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
    ];
    run_for_log(
        run_generated(&receiver.address)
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
fn rejecting_receiver_warns_once_with_count() {
    let receiver = Server::start(|_| "403 Forbidden".to_owned());
    let log = run_for_log(
        run_generated(&receiver.address).env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "5"),
        0,
    );
    assert_eq!(log.matches("403 Forbidden").count(), 1, "{log}");
    assert!(
        log.contains("20 spans are lost") && !log.contains("ExportError"),
        "{log}"
    );
}

/// Returns a receiver whose 200 rejects two items of each request, with the message "hush". Both signals encode that alike.
fn partially_rejecting_server() -> Server {
    Server::with_transport(
        |_| OK.to_owned(),
        b"\x0a\x08\x08\x02\x12\x04hush",
        |stream| Some(Box::new(stream)),
    )
}

#[test]
fn partial_success_counts_lost_spans() {
    let receiver = partially_rejecting_server();
    let log = run_for_log(
        run_generated(&receiver.address).env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "5"),
        0,
    );
    assert_eq!(log.matches("rejected 2 spans").count(), 1, "{log}");
    let lost = format!("{} spans are lost", 2 * receiver.requests().len());
    assert!(log.contains(&lost) && !log.contains("hush"), "{log}");
}

#[test]
fn partial_success_of_metrics_warns() {
    let receiver = partially_rejecting_server();
    let variables = [
        ("OTEL_METRICS_EXPORTER", "otlp"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
    ];
    let log = run_for_log(run_generated(&receiver.address).envs(variables), 0);
    assert!(
        log.contains("rejected 2 data points") && !log.contains("spans are lost"),
        "{log}"
    );
}

#[test]
fn unresponsive_receiver_blocks_nothing() {
    let (_port, address) = unresponsive_port();
    let variables = [
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "120000"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "2"),
    ];
    let log = run_for_log(
        run_generated(&format!("http://{address}")).envs(variables),
        0,
    );
    assert!(
        log.contains("queue full") && log.contains("did not take the last spans"),
        "{log}"
    );
}

#[test]
fn invalid_variable_is_named_but_not_quoted() {
    let receiver = ok_server();
    for (name, value) in [
        (
            ENDPOINT_VARIABLE,
            receiver.address.replace("http://", "").as_str(),
        ),
        (
            ENDPOINT_VARIABLE,
            &receiver.address.replace("//", "//ann:secret@"),
        ),
        ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "soon"),
    ] {
        let log = run_for_log(run_generated(&receiver.address).env(name, value), 2);
        assert!(log.contains(name) && !log.contains(value), "{log}");
    }
    run_for_log(
        run_generated(&receiver.address).env("OTEL_SDK_DISABLED", "true"),
        0,
    );
    assert!(receiver.requests().is_empty());
}
