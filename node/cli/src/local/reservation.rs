//! Keeps other local clusters from choosing the port of a node that is down. Test runners start many clusters at once, each in its own
//! process.

use std::io;
use std::os::unix::net::UnixDatagram;

/// An advisory lock on a port number, which ends with this value or its process. Anybody can still bind the port.
#[derive(Debug)]
pub struct PortReservation {
    _lock: Option<UnixDatagram>,
}

impl PortReservation {
    /// `None` if the port is already reserved. Where the system offers no lock, the reservation has no effect.
    pub fn new(port: u16) -> Option<Self> {
        match lock(port) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
            lock => Some(Self { _lock: lock.ok() }),
        }
    }
}

/// An abstract socket leaves no file behind, and belongs to one network namespace, as a port does.
#[cfg(target_os = "linux")]
fn lock(port: u16) -> io::Result<UnixDatagram> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;

    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("clinch-port-{port}"))?)
}

#[cfg(not(target_os = "linux"))]
fn lock(_port: u16) -> io::Result<UnixDatagram> {
    Err(io::ErrorKind::Unsupported.into())
}
