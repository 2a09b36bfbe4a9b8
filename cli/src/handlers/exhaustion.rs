//! Recognizes errors that mean that the host has run out of a resource. No record is to blame for them.

use std::error::Error;
use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::sync::RwLock;
use std::{fmt, io, iter, thread};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpSocket;

/// File descriptors needed besides those of the calls: for librdkafka, logs, and the threads' event queues.
const RESERVED_FDS: u64 = 512;

/// How many descriptors and threads a probe takes. One is too few, since the failed call has just released its own.
const PROBE_SIZE: usize = 4;

/// What the host has run out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exhaustion {
    Descriptors,
    Processes,
    Memory,
    Ports,
}

impl fmt::Display for Exhaustion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Descriptors => "the host is out of file descriptors (ulimit -n)",
            Self::Processes => {
                "the host is out of processes (ulimit -u, or the container's PID limit)"
            }
            Self::Memory => "the host is out of memory",
            Self::Ports => "the host is out of ephemeral ports (net.ipv4.ip_local_port_range)",
        })
    }
}

impl Exhaustion {
    /// Classifies the error of a call that creates or uses a process, a thread, a pipe or a socket.
    pub(super) fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        match errno(error)? {
            // ENOSPC is the limit of epoll watches.
            Errno::MFILE | Errno::NFILE | Errno::NOSPC => Some(Self::Descriptors),
            Errno::AGAIN => Some(Self::Processes),
            Errno::NOMEM | Errno::NOBUFS => Some(Self::Memory),
            Errno::ADDRINUSE => Some(Self::Ports),
            // Without IPv6, this is also the error for `localhost` when its server is down: ::1 is tried last.
            Errno::ADDRNOTAVAIL => (has_ipv6() || !has_free_port()).then_some(Self::Ports),
            _ => None,
        }
    }

    /// Tests whether the host is at a limit now.
    pub(super) fn probe() -> Option<Self> {
        let sockets = (0..PROBE_SIZE).map(|_| UnixDatagram::unbound());
        let sockets = sockets.collect::<io::Result<Vec<_>>>().map(drop);
        Self::of(&sockets.and_then(|()| probe_threads()).err()?)
    }
}

/// Returns the system's error code in a chain of errors.
pub(super) fn errno(error: &(dyn Error + 'static)) -> Option<Errno> {
    iter::successors(Some(error), |&error| error.source())
        .find_map(|error| Errno::from_io_error(error.downcast_ref()?))
}

fn has_ipv6() -> bool {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

fn has_free_port() -> bool {
    let any = (Ipv4Addr::UNSPECIFIED, 0).into();
    TcpSocket::new_v4().is_ok_and(|socket| socket.bind(any).is_ok())
}

/// Threads count toward the same limits as processes.
fn probe_threads() -> io::Result<()> {
    let barrier = RwLock::new(());
    thread::scope(|scope| {
        let _until_all_exist = barrier.write();
        (0..PROBE_SIZE).try_for_each(|_| {
            let spawned = thread::Builder::new().spawn_scoped(scope, || drop(barrier.read()));
            spawned.map(drop)
        })
    })
}

/// Raises the soft limit on open files, at most to the hard limit. Many systems default to 1,024.
pub(super) fn raise_open_file_limit(call_fds: u64) {
    let needed = call_fds + RESERVED_FDS;
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return;
    }
    limit.current = Some(limit.maximum.map_or(needed, |max| max.min(needed)));
    let is_enough = limit.current == Some(needed);
    if setrlimit(Resource::Nofile, limit).is_err() || !is_enough {
        tracing::warn!(
            runbook = crate::output::log::SETTINGS,
            "this concurrency may need {needed} open files, and the system allows fewer (ulimit -n)"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_resource_errors_count() {
        for (errno, expected) in [
            (Errno::MFILE, Some(Exhaustion::Descriptors)),
            (Errno::NFILE, Some(Exhaustion::Descriptors)),
            (Errno::AGAIN, Some(Exhaustion::Processes)),
            (Errno::NOMEM, Some(Exhaustion::Memory)),
            (Errno::ADDRINUSE, Some(Exhaustion::Ports)),
            (Errno::NOENT, None),
            (Errno::ACCESS, None),
            (Errno::CONNREFUSED, None),
        ] {
            assert_eq!(Exhaustion::of(&io::Error::from(errno)), expected, "{errno}");
        }
    }
}
