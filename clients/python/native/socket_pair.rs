//! Two connected sockets that Python can wait for: Unix sockets, or on Windows a TCP connection on the loopback interface.

pub(crate) use self::system::{Descriptor, Socket, connect, descriptor};

#[cfg(unix)]
mod system {
    pub(crate) use std::os::{fd::RawFd as Descriptor, unix::net::UnixStream as Socket};
    use std::{io, os::fd::AsRawFd};

    /// Returns the writing and the reading end.
    pub(crate) fn connect() -> io::Result<(Socket, Socket)> {
        Socket::pair()
    }

    pub(crate) fn descriptor(socket: &Socket) -> Descriptor {
        socket.as_raw_fd()
    }
}

#[cfg(windows)]
mod system {
    use std::{
        io,
        net::{Ipv4Addr, TcpListener},
        os::windows::io::AsRawSocket,
    };
    pub(crate) use std::{net::TcpStream as Socket, os::windows::io::RawSocket as Descriptor};

    /// Returns the writing and the reading end.
    pub(crate) fn connect() -> io::Result<(Socket, Socket)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let writer = Socket::connect(listener.local_addr()?)?;
        writer.set_nodelay(true)?;
        // Another program may have connected first.
        loop {
            let (reader, peer) = listener.accept()?;
            if peer == writer.local_addr()? {
                return Ok((writer, reader));
            }
        }
    }

    pub(crate) fn descriptor(socket: &Socket) -> Descriptor {
        socket.as_raw_socket()
    }
}
