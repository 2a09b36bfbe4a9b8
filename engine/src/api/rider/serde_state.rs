//! A rider state that serde encodes: a marker, the state's version, and the state in postcard's format.
//!
//! The layout is a stored format, documented in `rider/README.md`. Postcard stores no field names or types, so only the version
//! says which type the bytes have.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt;

use keyway_rider::{CellState, Rider, StateCell};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Assigned, RiderContext};

/// Tells a serde state from bytes that a program has packed by hand.
const MARKER: [u8; 4] = *b"KWV\x01";

/// The version of bytes without the marker.
const HAND_PACKED: u32 = 0;

/// A [rider state](crate::RiderState) that Keyway encodes and restores with serde. Pass it to
/// [`Builder::serde_state`](crate::Builder::serde_state). A partition without a rider starts from `Default`.
///
/// The encoding is postcard, which stores no field names. A type that needs them stops the member before it is committed:
/// one with `flatten`, `untagged`, `tag`, `skip_serializing_if` or a `serde_json::Value`.
///
/// ```
/// use std::time::UNIX_EPOCH;
///
/// use keyway::{Builder, Failure, Outcome, Record, RiderContext, SerdeState};
///
/// #[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
/// struct Statistics {
///     bytes: u64,
///     watermark: Option<i64>,
/// }
///
/// impl SerdeState for Statistics {
///     const VERSION: u32 = 1;
///     type Update = u64;
///
///     fn apply(&mut self, bytes: &u64) {
///         self.bytes += bytes;
///     }
///
///     fn on_commit(&mut self, commit: &RiderContext) {
///         // One record from a wrong clock would make all later ones late.
///         let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
///         self.watermark = self.watermark.max(commit.timestamp.filter(|time| *time <= now));
///     }
/// }
///
/// fn handle(record: &Record) -> Result<Outcome, Failure> {
///     if record.timestamp() < Statistics::from_rider(&record.rider())?.watermark {
///         println!("{} is late", record.id());
///     }
///     Ok(Outcome::done_with(record.size() as u64))
/// }
///
/// fn service(builder: Builder) -> Builder {
///     builder.serde_state::<Statistics>().handler(handle)
/// }
/// ```
pub trait SerdeState:
    Serialize + DeserializeOwned + Default + Clone + Send + Sync + 'static
{
    /// The version of this type, from 1. Raise it whenever you add, remove or reorder a field or a variant, or change its type.
    const VERSION: u32;

    /// The update that a handler returns with a finished record.
    type Update: Send + Sync + 'static;

    /// As [`RiderState::apply`](crate::RiderState::apply).
    fn apply(&mut self, update: &Self::Update);

    /// As [`RiderState::on_commit`](crate::RiderState::on_commit).
    #[doc(alias("watermark", "stream_time"))]
    fn on_commit(&mut self, _commit: &RiderContext) {}

    /// Converts the state of an older version, or bytes that a [`RiderState`](crate::RiderState) has packed. It never gets a
    /// newer version. `None`, the default, stops the member.
    #[doc(alias = "migrate")]
    fn upgrade(_old: OldState<'_>) -> Option<Self> {
        None
    }

    /// Decodes the state in a rider, such as [`Record::rider`](crate::Record::rider), and upgrades an older one.
    ///
    /// # Errors
    /// If the state is lost, or has a version that this type can't read.
    fn from_rider(rider: &Rider) -> Result<Self, RiderError> {
        const {
            assert!(
                Self::VERSION != HAND_PACKED,
                "`SerdeState::VERSION` starts at 1"
            );
        };
        let stored = match rider {
            Rider::None => return Ok(Self::default()),
            Rider::Present(bytes) => OldState::parse(bytes)?,
            _ => return Err(RiderError::Lost),
        };
        let version = stored.version;
        match version.cmp(&Self::VERSION) {
            Ordering::Less => Self::upgrade(stored).ok_or(RiderError::NoUpgrade { version }),
            Ordering::Equal => stored.decode().ok_or(RiderError::OtherType { version }),
            Ordering::Greater => Err(RiderError::Newer { version }),
        }
    }
}

/// A stored state of an older version: the input to [`SerdeState::upgrade`].
#[derive(Clone, Copy)]
pub struct OldState<'r> {
    version: u32,
    bytes: &'r [u8],
}

impl<'r> OldState<'r> {
    fn parse(rider: &'r [u8]) -> Result<Self, RiderError> {
        let (version, bytes) = match rider.strip_prefix(&MARKER) {
            Some(rest) => postcard::take_from_bytes::<u32>(rest)
                .ok()
                .filter(|(version, _)| *version != HAND_PACKED)
                .ok_or(RiderError::Lost)?,
            None => (HAND_PACKED, rider),
        };
        Ok(Self { version, bytes })
    }

    /// The [`SerdeState::VERSION`] that wrote it, or 0 for bytes that were packed by hand.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The state's bytes, without marker and version.
    pub fn bytes(&self) -> &'r [u8] {
        self.bytes
    }

    /// Decodes the state as the type that its version had. `None` if the bytes don't match that type, or were packed by hand.
    pub fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        if self.version == HAND_PACKED {
            return None;
        }
        postcard::from_bytes_exact(self.bytes).ok()
    }
}

/// Leaves out the bytes, which may come from records.
impl fmt::Debug for OldState<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldState")
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

/// Why a rider can't be read as a [`SerdeState`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RiderError {
    /// The rider was dropped or is unreadable.
    #[error(
        "the state is lost: its rider was dropped or is unreadable. To count again, reset the group"
    )]
    Lost,
    /// A newer program has written the state.
    #[error(
        "the state has version {version}, which is newer than this program's: deploy that version or a later one"
    )]
    #[non_exhaustive]
    Newer {
        /// The stored version.
        version: u32,
    },
    /// [`SerdeState::upgrade`] has returned `None`.
    #[error(
        "the state has the older version {version} (0 is packed by hand): convert it in `SerdeState::upgrade`"
    )]
    #[non_exhaustive]
    NoUpgrade {
        /// The stored version.
        version: u32,
    },
    /// The state has this type's version, but not its layout.
    #[error(
        "the state of version {version} was written by another type: raise `SerdeState::VERSION`, and convert it in `upgrade`"
    )]
    #[non_exhaustive]
    OtherType {
        /// The stored version.
        version: u32,
    },
}

/// Returns the state with which an assignment begins.
pub(crate) fn restore<S: SerdeState>(assigned: &Assigned) -> Result<StateCell, String> {
    let state = S::from_rider(&assigned.rider).map_err(|error| error.to_string())?;
    Ok(StateCell::new(Versioned(state)))
}

/// Lets the core keep a [`SerdeState`].
#[derive(Clone)]
struct Versioned<S>(S);

impl<S: SerdeState> CellState for Versioned<S> {
    type Update = S::Update;

    fn apply(&mut self, update: &S::Update) {
        self.0.apply(update);
    }

    fn on_commit(&mut self, context: &dyn Any) {
        if let Some(commit) = context.downcast_ref::<RiderContext>() {
            self.0.on_commit(commit);
        }
    }

    fn encode(&self, _max_bytes: usize) -> Result<Option<Vec<u8>>, String> {
        // Some types serialize and then fail to deserialize. Their commit would stop every later owner.
        let is_readable = |bytes: &Vec<u8>| {
            OldState::parse(bytes).is_ok_and(|stored| stored.decode::<S>().is_some())
        };
        // Serde's own errors may quote the state.
        let bytes = postcard::to_vec(&(MARKER, S::VERSION, &self.0)).ok();
        bytes.filter(is_readable).map(Some).ok_or_else(|| {
            "it can't be serialized and read back. Its encoding stores no field names: remove serde's `flatten`, `untagged`, \
             `tag` and `skip_serializing_if`, and any `serde_json::Value`"
                .to_owned()
        })
    }
}
