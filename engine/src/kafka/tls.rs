//! Detects clients that can't connect with TLS files that have been renewed since.
//!
//! librdkafka reads certificates, keys and CAs once, when a client is created. Clients that have loaded the same versions
//! are watched together, so that the failures of short-lived ones add up.

mod connections;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Instant, SystemTime};
use std::{env, thread};

use rdkafka::ClientConfig;

use self::connections::Connections;
use super::config::{CA_PROPERTIES, SSL_CERT_ENV_VARS};

/// The properties that name TLS files.
const FILE_PROPERTIES: [&str; 5] = [
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.crl.location",
    "ssl.key.location",
    "ssl.keystore.location",
];

/// The files whose contents the command has passed as properties. They apply to all clients of its process.
static INLINED: Mutex<Vec<LoadedFile>> = Mutex::new(Vec::new());

/// Records that this file was read into a TLS property of all later clients.
#[cfg(feature = "serde")]
pub(crate) fn watch_inlined_file(path: &Path) {
    let mut files = lock(&INLINED);
    if files.iter().all(|file| file.path != path) {
        files.extend(LoadedFile::at(path));
    }
}

/// One version of a file, or of a directory of CAs.
#[derive(Clone, PartialEq, Eq)]
struct LoadedFile {
    path: PathBuf,
    modified: SystemTime,
    bytes: u64,
}

impl LoadedFile {
    /// Returns `None` for a pipe, and for a missing file: a restart could not load it either.
    fn at(path: impl AsRef<Path>) -> Option<Self> {
        let metadata = path.as_ref().metadata().ok();
        let metadata = metadata.filter(|found| found.is_file() || found.is_dir())?;
        Some(Self {
            path: path.as_ref().to_owned(),
            modified: metadata.modified().ok()?,
            bytes: metadata.len(),
        })
    }

    fn all_of(config: &ClientConfig) -> Vec<Self> {
        let mut files = lock(&INLINED).clone();
        let named = FILE_PROPERTIES.iter().filter_map(|name| config.get(name));
        files.extend(named.filter_map(Self::at));
        if CA_PROPERTIES.iter().all(|name| config.get(name).is_none()) {
            let named = SSL_CERT_ENV_VARS.iter().filter_map(env::var_os);
            files.extend(named.filter_map(Self::at));
        }
        files
    }

    fn has_changed(&self) -> bool {
        Self::at(&self.path).is_some_and(|current| current != *self)
    }
}

/// The TLS files of some clients, and the state of their connections.
pub(super) struct LoadedTls {
    files: Vec<LoadedFile>,
    connections: Mutex<Connections<thread::ThreadId>>,
}

impl LoadedTls {
    /// Records a connection's new state. librdkafka reports it on the connection's own thread, which identifies the
    /// connection: broker ids and addresses are not unique.
    pub(super) fn on_broker_state(&self, protocol: &str, state: &str) {
        if protocol.ends_with("ssl") {
            lock(&self.connections).on_state(thread::current().id(), state, Instant::now());
        }
    }
}

/// The TLS files that an engine's live clients have loaded.
#[derive(Default)]
pub(crate) struct TlsWatch(Mutex<Vec<Weak<LoadedTls>>>);

impl TlsWatch {
    /// Watches the files of a client that is about to be created, until it drops the result.
    pub(super) fn register(&self, config: &ClientConfig) -> Arc<LoadedTls> {
        let files = LoadedFile::all_of(config);
        let same = self.live().into_iter().find(|other| other.files == files);
        same.unwrap_or_else(|| {
            let connections = Mutex::default();
            let loaded = Arc::new(LoadedTls { files, connections });
            lock(&self.0).push(Arc::downgrade(&loaded));
            loaded
        })
    }

    /// Returns true if a client can't connect, and one of its files has changed.
    pub(crate) fn needs_reload(&self, now: Instant) -> bool {
        self.live().iter().any(|loaded| {
            let is_failing = lock(&loaded.connections).is_failing(now);
            is_failing && loaded.files.iter().any(LoadedFile::has_changed)
        })
    }

    fn live(&self) -> Vec<Arc<LoadedTls>> {
        let mut all = lock(&self.0);
        all.retain(|loaded| loaded.strong_count() > 0);
        all.iter().filter_map(Weak::upgrade).collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

// check: wall-clock
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use super::connections::MIN_FAILING;
    use super::*;

    fn config_with_file(test: &str, property: &str) -> (ClientConfig, PathBuf) {
        let name = format!("keyway-{}-{test}-{property}", std::process::id());
        let (mut config, file) = (ClientConfig::new(), env::temp_dir().join(name));
        fs::write(&file, "old").unwrap();
        config.set(property, file.to_str().unwrap());
        (config, file)
    }

    /// Returns a time at which the failure has lasted long enough.
    fn fail(client: &LoadedTls, protocol: &str) -> Instant {
        client.on_broker_state(protocol, "CONNECT");
        client.on_broker_state(protocol, "DOWN");
        Instant::now() + MIN_FAILING
    }

    #[test]
    fn reload_needs_new_file_and_failures() {
        for property in FILE_PROPERTIES {
            let ((config, file), watch) = (config_with_file("new", property), TlsWatch::default());
            let client = watch.register(&config);
            let (before, later) = (Instant::now(), fail(&client, "sasl_ssl"));
            assert!(!watch.needs_reload(later));
            fs::write(&file, "renewed").unwrap();
            assert!(!watch.needs_reload(before));
            assert!(watch.needs_reload(later));
            fs::remove_file(file).unwrap();
            assert!(!watch.needs_reload(later));
        }
    }

    #[test]
    fn only_live_outdated_tls_clients_count() {
        let (config, file) = config_with_file("live", "ssl.ca.location");
        let watch = TlsWatch::default();
        let old = watch.register(&config);
        fs::write(&file, "renewed").unwrap();
        let new = watch.register(&config);
        assert!(!watch.needs_reload(fail(&new, "ssl")));
        assert!(!watch.needs_reload(fail(&old, "plaintext")));
        let later = fail(&old, "ssl");
        assert!(watch.needs_reload(later));
        drop(old);
        assert!(!watch.needs_reload(later));
        fs::remove_file(file).unwrap();
    }

    #[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
    #[test]
    fn producer_is_watched() {
        use crate::kafka::tests::{WAIT_TIMEOUT, broker, properties};
        use crate::kafka::{ClientScope, Producer};

        let folder = env::temp_dir().join(format!("keyway-{}-cas", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let broker = broker(1);
        broker.broker_down(1).unwrap();
        let mut config = properties(&broker);
        config.set("security.protocol", "ssl");
        config.set("ssl.ca.location", folder.to_str().unwrap());
        let scope = Arc::<ClientScope>::default();
        let producer = scope.enter(|| Producer::open(&config, false)).unwrap();
        let opened = fs::File::open(&folder).unwrap();
        opened.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let started = Instant::now();
        while !scope.tls.needs_reload(Instant::now() + MIN_FAILING) {
            assert!(started.elapsed() < WAIT_TIMEOUT, "no failure was recorded");
            producer.poll(std::time::Duration::from_millis(10));
        }
        fs::remove_dir(folder).unwrap();
    }
}
