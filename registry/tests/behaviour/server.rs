//! A fake registry.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use keyway_registry::Registry;
use serde_json::{Value, json};

#[derive(Default)]
pub(crate) struct State {
    responses: HashMap<String, Value>,
    /// The status and body of every response, during an outage.
    pub(crate) outage: Option<(u16, &'static str)>,
    /// Each request's head, in lower case.
    pub(crate) requests: Vec<String>,
}

pub(crate) struct Server {
    pub(crate) url: String,
    state: Arc<Mutex<State>>,
}

impl Server {
    pub(crate) fn start() -> Self {
        Self::with_transport(|stream| stream)
    }

    pub(crate) fn with_transport<S: Read + Write>(
        wrap: impl Fn(TcpStream) -> S + Send + 'static,
    ) -> Self {
        crate::warnings::collect();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            state: Arc::default(),
        };
        let state = Arc::clone(&server.state);
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten().map(wrap) {
                let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
                let Some(target) = head.split(' ').nth(1) else {
                    continue;
                };
                let mut state = state.lock().unwrap();
                let for_any_query = state.responses.get(target.split('?').next().unwrap());
                let (status, body) =
                    match (state.outage, state.responses.get(target).or(for_any_query)) {
                        (Some((status, body)), _) => (status, body.to_owned()),
                        (None, Some(response)) if !response.is_null() => {
                            (200, response.to_string())
                        }
                        (None, _) => (404, json!({"error_code": 40403}).to_string()),
                    };
                state.requests.push(head.to_lowercase());
                let length = body.len();
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                );
            }
        });
        server
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn client(&self) -> Registry {
        Registry::new(&self.url).unwrap()
    }

    /// Returns a client that reads and writes a top-level decimal with Avro's length.
    pub(crate) fn avro_framing_client(&self) -> Registry {
        let mut properties = keyway::ClientConfig::new();
        properties
            .set("schema.registry.url", &self.url)
            .set("schema.registry.avro.decimal.framing", "avro");
        Registry::from_properties(&properties).unwrap()
    }

    /// Sets the response for a path, or for one with its query. Null is "not found".
    pub(crate) fn respond(&self, path: &str, response: Value) {
        self.state().responses.insert(path.to_owned(), response);
    }

    /// Registers a schema, also as version 1 of the subject `s<id>`. `references` has names and ids.
    pub(crate) fn register(
        &self,
        id: u8,
        schema_type: &str,
        schema: impl ToString,
        references: &[(&str, u8)],
    ) -> &Self {
        let reference = |(name, id): &(&str, u8)| json!({"name": name, "subject": format!("s{id}"), "version": 1});
        let references = Vec::from_iter(references.iter().map(reference));
        let response = json!({"id": id, "schemaType": schema_type, "schema": schema.to_string(), "references": references});
        for path in [
            format!("/schemas/ids/{id}"),
            format!("/subjects/s{id}/versions/1"),
            format!("/subjects/s{id}/versions/latest"),
        ] {
            self.respond(&path, response.clone());
        }
        self
    }
}
