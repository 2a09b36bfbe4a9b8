//! The names under which this server can be reached.

use keyway::__private::Hosts;

/// Returns the names of `--http-host`, and this machine's.
pub(super) fn known(names: &[String]) -> Hosts {
    let mut hosts = Hosts::default();
    for name in names.iter().cloned().chain(local_host_name()) {
        hosts.add(name);
    }
    hosts
}

/// Returns this machine's host name, which in Kubernetes is the pod name.
pub(crate) fn local_host_name() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}
