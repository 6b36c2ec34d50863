//! The protocol of sd_notify(3) and sd_watchdog_enabled(3): datagrams to the socket that `NOTIFY_SOCKET` names.

use std::{
    env,
    ffi::{OsStr, OsString},
    io,
    os::unix::{
        ffi::OsStrExt,
        net::{SocketAddr, UnixDatagram},
    },
    process,
    sync::Once,
    time::Duration,
};

use meshstore_platform::os;

fn socket_name() -> Option<OsString> {
    env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
}

/// Whether a service manager listens.
pub(super) fn is_on() -> bool {
    socket_name().is_some()
}

/// Sends one assignment, and returns whether the socket took it. Only the first failure is logged.
pub(super) fn send(variable: &str, value: &str) -> bool {
    static WARNING: Once = Once::new();
    let Some(name) = socket_name() else { return false };
    let sent = send_to(&name, &assignment(variable, value));
    if let Err(error) = &sent {
        WARNING.call_once(|| tracing::warn!("cannot notify systemd at NOTIFY_SOCKET={}: {error}", name.display()));
    }
    sent.is_ok()
}

/// Formats a `VARIABLE=value` line. Control characters are replaced, since a line break would begin another assignment.
fn assignment(variable: &str, value: &str) -> String {
    format!("{variable}={}\n", value.replace(char::is_control, " "))
}

fn send_to(name: &OsStr, message: &str) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    // A manager that does not read must not hold up a thread that serves clients.
    socket.set_nonblocking(true)?;
    socket.send_to_addr(message.as_bytes(), &address(name)?).map(drop)
}

fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes() {
        [b'/', ..] => SocketAddr::from_pathname(name),
        [b'@', name @ ..] => os::abstract_socket(name),
        _ => Err(io::Error::other("it must be an absolute path, or @ and an abstract name; vsock is not supported")),
    }
}

/// The watchdog timeout of this process; `None` if the watchdog is off.
pub(super) fn watchdog() -> Option<Duration> {
    let limit = positive_env_var("WATCHDOG_USEC")?;
    let is_for_this_process =
        env::var_os("WATCHDOG_PID").is_none() || positive_env_var("WATCHDOG_PID")? == u64::from(process::id());
    is_for_this_process.then(|| Duration::from_micros(limit))
}

/// The positive number in an environment variable. Warns if it holds anything else.
fn positive_env_var(variable: &str) -> Option<u64> {
    let value = env::var_os(variable).filter(|value| !value.is_empty())?;
    let number = value.to_str().and_then(|text| text.parse().ok()).filter(|number| *number > 0);
    if number.is_none() {
        tracing::warn!("systemd's watchdog is not notified: {variable}={} must be a number above 0", value.display());
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_one_line() {
        assert_eq!(assignment("STATUS", "not ready:\nREADY=1"), "STATUS=not ready: READY=1\n");
    }

    #[test]
    fn only_paths_and_abstract_names_are_addresses() {
        assert_eq!(address("/run/notify".as_ref()).unwrap().as_pathname(), Some("/run/notify".as_ref()));
        for other in ["notify", "vsock:2:9999"] {
            assert!(address(other.as_ref()).unwrap_err().to_string().contains("absolute path"), "{other}");
        }
    }
}
