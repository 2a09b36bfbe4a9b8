//! `keyway run --handler http:URL` against a server in the test process.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::common::{
    BINARY_VALUES, Event, Run, assert_keys_in_order, closed_port, count_events, failure_reasons,
};
use crate::count;

/// A request that the server received.
pub(crate) struct Request {
    pub(crate) line: String,
    /// The headers in order, with names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Request {
    fn read(input: &mut impl BufRead) -> Option<Self> {
        let text = |input: &mut dyn BufRead| {
            let mut line = String::new();
            let read = input.read_line(&mut line).ok()?;
            (read > 0).then(|| line.trim_end().to_owned())
        };
        let line = text(input)?;
        let mut headers = Vec::new();
        loop {
            let header = text(input)?;
            let Some((name, value)) = header.split_once(':') else {
                break;
            };
            headers.push((name.to_lowercase(), value.trim().to_owned()));
        }
        let mut request = Self {
            line,
            headers,
            body: Vec::new(),
        };
        if request.line.starts_with("GET ") {
            return Some(request);
        }
        let length = request.header("content-length").parse().unwrap();
        request.body = vec![0; length];
        input.read_exact(&mut request.body).ok()?;
        Some(request)
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        let mut found = self.headers.iter().filter(|header| header.0 == name);
        let header = found
            .next()
            .unwrap_or_else(|| panic!("{name}: {:?}", self.headers));
        &header.1
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.header("keyway-attempt").parse().unwrap()
    }
}

pub(crate) const OK: &str = "200 OK";

/// Makes a [`Server`] send only the text that follows, and close the connection.
pub(crate) const CLOSE_AFTER: &str = "close after:";

/// Makes a [`Server`] send only the text that follows, and keep the connection open.
pub(crate) const RAW: &str = "raw:";

/// A loopback HTTP server. Its callback returns the status code and reason, optionally followed by more header lines.
pub(crate) struct Server {
    pub(crate) address: String,
    pub(crate) connections: Arc<AtomicUsize>,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    pub(crate) fn start(respond: impl Fn(&Request) -> String + Send + Sync + 'static) -> Self {
        Self::with_transport(respond, b"body", |stream| Some(Box::new(stream)))
    }

    pub(crate) fn with_transport(
        respond: impl Fn(&Request) -> String + Send + Sync + 'static,
        body: &'static [u8],
        wrap: impl Fn(TcpStream) -> Option<Box<dyn Stream>> + Send + Sync + 'static,
    ) -> Self {
        let listener = listen();
        let server = Self {
            address: format!("http://{}/", listener.local_addr().unwrap()),
            connections: Arc::default(),
            requests: Arc::default(),
        };
        let (connections, requests) = (
            Arc::clone(&server.connections),
            Arc::clone(&server.requests),
        );
        let (respond, wrap) = (Arc::new(respond), Arc::new(wrap));
        thread::spawn(move || {
            for stream in listener.incoming() {
                connections.fetch_add(1, Ordering::Relaxed);
                let (requests, respond, wrap) = (
                    Arc::clone(&requests),
                    Arc::clone(&respond),
                    Arc::clone(&wrap),
                );
                let stream = stream.unwrap();
                thread::spawn(move || {
                    let mut stream = BufReader::new(wrap(stream)?);
                    while let Some(request) = Request::read(&mut stream) {
                        let status_line = respond(&request);
                        requests.lock().unwrap().push(request);
                        if let Some(sent) = status_line.strip_prefix(CLOSE_AFTER) {
                            return stream.get_mut().write_all(sent.as_bytes()).ok();
                        }
                        if let Some(sent) = status_line.strip_prefix(RAW) {
                            stream.get_mut().write_all(sent.as_bytes()).ok()?;
                            continue;
                        }
                        // 204 has no body (RFC 9110, 15.3.5): one would be parsed as the start of the next response.
                        let body: &[u8] = if status_line.starts_with("204") {
                            b""
                        } else {
                            body
                        };
                        let length = body.len();
                        let head =
                            format!("HTTP/1.1 {status_line}\r\ncontent-length: {length}\r\n\r\n");
                        stream.get_mut().write_all(head.as_bytes()).ok()?;
                        stream.get_mut().write_all(body).ok()?;
                        stream.get_mut().flush().ok()?;
                    }
                    Some(())
                });
            }
        });
        server
    }

    pub(crate) fn run(&self, arguments: &str) -> Run {
        run(&self.address, arguments)
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

/// Listens with a backlog of 1,024. With the 128 of `TcpListener::bind` the kernel drops further connections, and they
/// may not get through before the command's connect timeout.
fn listen() -> TcpListener {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_io().build().unwrap();
    let _guard = runtime.enter();
    let (port, _) = closed_port();
    let listener = port.listen(1_024).unwrap().into_std().unwrap();
    listener.set_nonblocking(false).unwrap();
    listener
}

pub(crate) trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

fn run(address: &str, arguments: &str) -> Run {
    Run::start(&format!(
        "--handler http:{address} {BINARY_VALUES} {arguments}"
    ))
}

#[test]
fn posts_record_and_completes_on_2xx() {
    let server = Server::start(|_| "204 No Content".to_owned());
    let (summary, events) = server.run("--generate 100,10,20 --records 100").success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&100.into(), &0.into()),
        "{:?}",
        failure_reasons(&events)
    );
    assert_keys_in_order(&events);
    let requests = server.requests();
    assert_eq!(requests.len(), 100);
    let mut ids = BTreeSet::new();
    for request in &requests {
        assert_eq!(request.line, "POST / HTTP/1.1");
        assert_eq!(request.body, b".".repeat(20));
        assert!(request.header("keyway-key").starts_with("key-"));
        assert!(request.header("keyway-timestamp").parse::<u64>().unwrap() > 0);
        assert_eq!(request.attempt(), 1);
        let record_id =
            ["topic", "partition", "offset"].map(|part| request.header(&format!("keyway-{part}")));
        assert_eq!(request.header("idempotency-key"), record_id.join("/"));
        ids.insert(request.header("idempotency-key").to_owned());
    }
    assert_eq!(ids.len(), 100);
    let done = events
        .iter()
        .filter(|event| event.is("done"))
        .map(Event::record_id);
    let done = done.map(|(topic, partition, offset)| format!("{topic}/{partition}/{offset}"));
    assert_eq!(done.collect::<BTreeSet<_>>(), ids);
}

/// Unless response bodies are read to the end, each record opens a new connection.
#[test]
fn reuses_connections() {
    let server = Server::with_transport(
        |_| OK.to_owned(),
        &[b'.'; 50_000],
        |stream| Some(Box::new(stream)),
    );
    let run = server.run("--concurrency 4 --generate 400,20,10 --records 400");
    assert_eq!(run.success().0["records"], 400);
    let connections = server.connections.load(Ordering::Relaxed);
    assert!((1..=8).contains(&connections), "{connections}");
}

/// With one attempt, a rejection that counted would put its record on hold.
#[test]
fn overload_statuses_use_no_attempt() {
    for status in [
        "429 Too Many Requests",
        "503 Service Unavailable\r\nretry-after: 1",
    ] {
        let requests = AtomicUsize::new(0);
        let server = Server::start(move |_| match requests.fetch_add(1, Ordering::Relaxed) {
            0..2 => status.to_owned(),
            _ => OK.to_owned(),
        });
        let (summary, _) = server
            .run("--retry 1ms,1,1ms,1 --generate 4,4,10 --records 4")
            .success();
        assert_eq!(
            (&summary["records"], &summary["failed"]),
            (&4.into(), &0.into())
        );
        let attempts: Vec<_> = server.requests().iter().map(Request::attempt).collect();
        assert_eq!(attempts, [1; 6]);
    }
}

/// If Retry-After were ignored, the second attempt would come after a millisecond.
#[test]
fn honors_retry_after() {
    let server = Server::start(|request| match request.attempt() {
        1 => "429 Too Many Requests\r\nretry-after: 2".to_owned(),
        _ => OK.to_owned(),
    });
    let run = server.run("--retry-status 429 --retry 1ms,1,1ms,0 --generate 4,4,10 --records 4");
    let (summary, events) = run.success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&4.into(), &4.into())
    );
    let mut at: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for event in events.iter().filter(|event| event.is("start")) {
        at.entry(event.record_id())
            .or_default()
            .push(event.0["ns"].as_u64().unwrap());
    }
    for times in at.values() {
        assert!(times[1] - times[0] >= 1_900_000_000, "{times:?}");
    }
    let expected = ["http: 429 Too Many Requests".to_owned()];
    assert_eq!(failure_reasons(&events), expected.into());
    let ids: Vec<_> = server
        .requests()
        .iter()
        .map(|it| it.header("idempotency-key").to_owned())
        .collect();
    assert_eq!(ids.len(), 8);
    assert_eq!(
        ids.iter().collect::<BTreeSet<_>>().len(),
        4,
        "the idempotency key is the same for each attempt"
    );
}

#[test]
fn retries_5xx_and_dead_letters_4xx() {
    let server = Server::start(
        |request| match (request.header("keyway-key"), request.attempt()) {
            ("key-0", _) => "422 Unprocessable Entity".to_owned(),
            (_, 1) => "502 Bad Gateway".to_owned(),
            _ => OK.to_owned(),
        },
    );
    let run = server
        .run("--retry 1ms,1,1ms,5 --dead-letter generated.dead --generate 12,4,10 --records 12");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 12);
    assert_eq!(
        (count_events(&events, "done"), count_events(&events, "dead")),
        (9, 3)
    );
    assert_eq!(server.requests().len(), 3 + 2 * 9);
    let expected = ["http: 422 Unprocessable Entity", "http: 502 Bad Gateway"];
    assert_eq!(failure_reasons(&events), expected.map(str::to_owned).into());
}

/// The body is only quoted on request, since a server may echo the record that it rejects.
#[test]
fn error_body_is_quoted_only_on_request() {
    let server = Server::start(|_| "422 Unprocessable Entity".to_owned());
    for (flag, expected) in [
        ("", "http: 422 Unprocessable Entity"),
        (
            "--quote-answers",
            r#"http: 422 Unprocessable Entity: "body""#,
        ),
    ] {
        let options = "--retry 1ms,1,1ms,1 --dead-letter dead --generate 2,2,10 --records 2";
        let (_, events) = server.run(&format!("{flag} {options}")).success();
        assert_eq!(failure_reasons(&events), [expected.to_owned()].into());
    }
}

#[test]
fn rejected_record_stays_incomplete_without_dlq() {
    let server = Server::start(|_| "400 Bad Request".to_owned());
    let run = server.run("--generate 4,4,10 --until-idle 2s");
    let (status, summary, _) = run.wait_for_exit();
    assert_eq!(status.code(), Some(1));
    assert_eq!(summary.unwrap()["records"], 0);
    assert_eq!(server.requests().len(), 4, "one attempt each");
}

#[test]
fn forwards_completed_records() {
    let server = Server::start(|_| OK.to_owned());
    let run = server.run(
        "--output generated.out --retry 1ms,1,1ms,1 -X message.max.bytes=2000 --generate 4,4,5000 --until-idle 2s",
    );
    let (_, summary, events) = run.wait_for_exit();
    assert_eq!(summary.unwrap()["failed"], 4);
    for reason in failure_reasons(&events) {
        assert!(reason.contains("generated.out"), "{reason}");
    }
}

#[test]
fn connection_refused_fails_the_attempt() {
    let (_port, closed) = closed_port();
    let address = format!("http://{closed}/");
    let mut run = run(&address, "--retry 1ms,1,1ms,0 --generate 1,1,10");
    run.wait_until("some attempts", |events| {
        count::at_least(count_events(events, "failed"), 3)
    });
    run.signal("TERM");
    run.signal("INT");
    let (_, _, events) = run.wait_for_exit();
    for reason in failure_reasons(&events) {
        assert!(reason.contains("onnection refused"), "{reason}");
    }
}

/// This test times out if `--handler-timeout` is ignored.
#[test]
fn response_timeout_fails_the_attempt() {
    let server = Server::start(|request| {
        if request.attempt() == 1 {
            thread::sleep(Duration::from_secs(600));
        }
        OK.to_owned()
    });
    let run = server.run("--handler-timeout 3s --retry 1ms,1,1ms,0 --generate 4,4,10 --records 4");
    let (summary, events) = run.success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&4.into(), &4.into())
    );
    for reason in failure_reasons(&events) {
        assert!(reason.contains("no response within 3s"), "{reason}");
    }
}

/// The server responds only once a thousand requests are in flight. Fails unless the command raises its open-file
/// limit, which starts below that number.
#[test]
fn thousand_concurrent_requests() {
    const REQUESTS: usize = 1_000;
    // The test process holds the other end of each connection.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    let in_flight = Arc::new((Mutex::new(0), Condvar::new()));
    let waiting = Arc::clone(&in_flight);
    let server = Server::start(move |_| {
        let (count, all) = &*waiting;
        let mut count = count.lock().unwrap();
        *count += 1;
        // Waking all threads on each request would starve the other tests.
        if *count == REQUESTS {
            all.notify_all();
        }
        let timeout = Duration::from_secs(60);
        let (count, _) = all
            .wait_timeout_while(count, timeout, |count| *count < REQUESTS)
            .unwrap();
        if *count < REQUESTS {
            "500 Too Few".to_owned()
        } else {
            OK.to_owned()
        }
    });
    let mut command = Command::new("sh");
    command.env("RUST_LOG", "error");
    command.args(["-c", "ulimit -S -n 256; exec \"$0\" \"$@\""]);
    let run = Run::from_command(
        command.arg(env!("CARGO_BIN_EXE_keyway")),
        &[
            BINARY_VALUES,
            "--handler",
            &format!("http:{}", server.address),
        ],
        &format!(
            "--handler-timeout 1m --concurrency {REQUESTS} --generate {REQUESTS},{REQUESTS},10 --records {REQUESTS}"
        ),
    );
    let (summary, events) = run.success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&REQUESTS.into(), &0.into()),
        "{:?}",
        failure_reasons(&events)
    );
    assert_eq!(summary["max_running"], REQUESTS);
}

pub(crate) fn certificate(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificate");
    folder.join(name).to_str().unwrap().to_owned()
}

/// Returns the test certificate in UTF-16, as Windows PowerShell saves it.
pub(crate) fn utf16_certificate() -> tempfile::NamedTempFile {
    let pem = std::fs::read_to_string(certificate("localhost.pem")).unwrap();
    let text = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .unwrap();
    file
}

/// Starts a server with the self-signed test certificate.
pub(crate) fn tls_server() -> Server {
    tls_server_with(OK.to_owned())
}

/// Like [`tls_server`], with this response. It closes connections without `close_notify`.
pub(crate) fn tls_server_with(response: String) -> Server {
    let certificate_chain =
        vec![CertificateDer::from_pem_file(certificate("localhost.pem")).unwrap()];
    let key = PrivatePkcs8KeyDer::from(std::fs::read(certificate("localhost.key")).unwrap());
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(certificate_chain, key.into())
        .unwrap();
    let config = Arc::new(config);
    Server::with_transport(
        move |_| response.clone(),
        b"body",
        move |stream| {
            let session = ServerConnection::new(Arc::clone(&config)).ok()?;
            Some(Box::new(StreamOwned::new(session, stream)))
        },
    )
}

/// The command must trust the CA in `SSL_CERT_FILE`, and must reject a certificate from any other CA.
#[test]
fn https_verifies_against_ssl_cert_file() {
    let server = tls_server();
    let address = server
        .address
        .replace("http://127.0.0.1", "https://localhost");
    let handler = format!("http:{address}");
    let options = "--retry 1ms,1,1ms,2 --generate 10,5,10 --until-idle 2s";
    let run = |ca_file: &str| {
        Run::from_command(
            crate::common::keyway("")
                .env("RUST_LOG", "error")
                .env("SSL_CERT_FILE", ca_file)
                .env_remove("SSL_CERT_DIR"),
            &[BINARY_VALUES, "--handler", &handler],
            options,
        )
    };
    let (summary, _) = run(&certificate("localhost.pem")).success();
    assert_eq!(
        (&summary["records"], &summary["failed"]),
        (&10.into(), &0.into())
    );
    assert_eq!(server.requests().len(), 10);

    let utf16 = utf16_certificate();
    run(utf16.path().to_str().unwrap()).success();
    assert_eq!(server.requests().len(), 10);

    let (status, summary, events) = run(&certificate("other.pem")).wait_for_exit();
    assert_eq!(
        (status.code(), &summary.unwrap()["records"]),
        (Some(1), &0.into())
    );
    for reason in failure_reasons(&events) {
        assert!(reason.contains("certificate"), "{reason}");
    }
    assert!(server.requests().is_empty());
}
