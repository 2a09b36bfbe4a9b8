//! Replaces the SASL user and password of all clients in the process, for the command, which has a single login.
//!
//! librdkafka reads them at each login with PLAIN or SCRAM: on a new connection, and when a broker asks for
//! re-authentication. Replacing them closes no connection.
//!
//! ```text
//!   rotate --+--> each registered client
//!            '--> with_rotated --> the properties of each later client --> register
//! ```

use std::ffi::CString;
use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rdkafka::ClientConfig;
use rdkafka_sys::{self as sys, rd_kafka_t};

use super::raw;
use crate::kafka::secrets::Secrets;

const USERNAME: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";

static LOGINS: Mutex<Logins> = Mutex::new(Logins {
    rotated: None,
    clients: Vec::new(),
});

struct Logins {
    /// The latest credentials; `None` while each client's own properties apply.
    rotated: Option<Credentials>,
    clients: Vec<Registered>,
}

struct Credentials {
    username: CString,
    password: CString,
}

/// A live client that has a password.
struct Registered {
    handle: NonNull<rd_kafka_t>,
    secrets: NonNull<Secrets>,
}

// SAFETY: librdkafka's handles may be used from any thread, and `Secrets` is `Sync`.
unsafe impl Send for Registered {}

fn logins() -> MutexGuard<'static, Logins> {
    LOGINS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Credentials {
    fn set_properties(&self, config: &mut ClientConfig) {
        config.set(USERNAME, self.username.to_string_lossy());
        config.set(PASSWORD, self.password.to_string_lossy());
    }

    fn apply_to(&self, client: &Registered) {
        let mut properties = ClientConfig::new();
        self.set_properties(&mut properties);
        // SAFETY: both pointers are valid until the client is unregistered, which needs the lock that the caller holds.
        // The strings are copied. The call fails only for a null pointer.
        let _ = unsafe {
            client.secrets.as_ref().add(&properties);
            raw::take_error(sys::rd_kafka_sasl_set_credentials(
                client.handle.as_ptr(),
                self.username.as_ptr(),
                self.password.as_ptr(),
            ))
        };
    }
}

/// Sets the credentials of all clients that have a password, and of later ones.
///
/// # Errors
/// If either has a NUL byte. Nothing changes then.
#[cfg(feature = "serde")]
pub(crate) fn rotate_credentials(username: &str, password: &str) -> Result<(), String> {
    let c_string = |property: &str, value: &str| {
        CString::new(value).map_err(|_| format!("`{property}` contains a NUL byte"))
    };
    let credentials = Credentials {
        username: c_string(USERNAME, username)?,
        password: c_string(PASSWORD, password)?,
    };
    let mut logins = logins();
    for client in &logins.clients {
        credentials.apply_to(client);
    }
    logins.rotated = Some(credentials);
    Ok(())
}

/// Returns the properties for a new client. It may connect before it is registered, so they have the latest credentials.
pub(super) fn with_rotated(config: &ClientConfig) -> ClientConfig {
    let mut config = config.clone();
    if let (Some(rotated), Some(_)) = (&logins().rotated, config.get(PASSWORD)) {
        rotated.set_properties(&mut config);
    }
    config
}

/// Includes a client in rotations, if its properties have a password.
///
/// # Safety
/// The client and `secrets` stay alive and in place until [`unregister`].
pub(super) unsafe fn register(
    handle: NonNull<rd_kafka_t>,
    secrets: &Secrets,
    config: &ClientConfig,
) {
    if config.get(PASSWORD).is_none() {
        return;
    }
    let client = Registered {
        handle,
        secrets: secrets.into(),
    };
    let mut logins = logins();
    // There may have been a rotation since `with_rotated`.
    if let Some(rotated) = &logins.rotated {
        rotated.apply_to(&client);
    }
    logins.clients.push(client);
}

/// Excludes a client from rotations, and waits for one that is in progress.
pub(super) fn unregister(handle: NonNull<rd_kafka_t>) {
    logins().clients.retain(|client| client.handle != handle);
}
