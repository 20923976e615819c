//! Observes an instance: its HTTP probe, its configuration and the preconditions for a start. Probes and precondition
//! checks use no DNS.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::unistd::AccessFlags;
use quorate_config::{Address, Config, ConfigArgs, ConfigError, InvalidKeys};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::policy::Probe;
use crate::presence::ProbeResponse;

const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// With less free space, an instance would exit again before it could reclaim any.
const FREE_BYTES_MIN: u64 = 8 << 20;

/// The address at which to probe an instance that listens on `address`.
pub(super) async fn resolve(address: &Address) -> std::io::Result<SocketAddr> {
    let mut found = tokio::net::lookup_host(address.to_string()).await?.next().ok_or(ErrorKind::NotFound)?;
    if found.ip().is_unspecified() {
        found.set_ip(if found.is_ipv4() { IpAddr::from(Ipv4Addr::LOCALHOST) } else { Ipv6Addr::LOCALHOST.into() });
    }
    Ok(found)
}

/// Requests the state of the process `pid`.
pub(super) async fn probe(address: SocketAddr, pid: u32, limit: Duration) -> Probe {
    let (began, mut response) = (Instant::now(), Vec::new());
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(b"GET /state HTTP/1.0\r\n\r\n").await?;
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await
    };
    let own_faults = [Errno::EMFILE, Errno::ENFILE, Errno::ENOMEM, Errno::ENOBUFS, Errno::EADDRNOTAVAIL];
    let ended = tokio::time::timeout(limit, exchange).await;
    let took = began.elapsed();
    match ended {
        _ if took > limit * 3 / 2 + Duration::from_secs(1) => {
            Probe::Inconclusive("the supervisor itself was stalled".to_owned())
        }
        Err(_) => Probe::NoResponse(format!("it has not answered a probe within {} ms", limit.as_millis())),
        Ok(Err(error)) if own_faults.iter().any(|own| error.raw_os_error() == Some(*own as i32)) => {
            Probe::Inconclusive(format!("the supervisor cannot probe: {error}"))
        }
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            Probe::NoResponse(format!("it does not listen at {address}"))
        }
        // A flood of connections can cut off a probe, and must not cause a restart.
        Ok(Err(_) | Ok(0)) => Probe::Inconclusive(format!("a probe was cut off at {address}")),
        Ok(Ok(_)) => {
            let body = response.split(|byte| *byte == b'\n').rfind(|line| !line.is_empty()).unwrap_or_default();
            match serde_json::from_slice::<ProbeResponse>(body) {
                Ok(probed) if probed.pid == pid => Probe::Responded(probed, took),
                _ => Probe::Malformed(format!("the process that answers at {address} is not this instance")),
            }
        }
    }
}

/// The first unmet precondition for a start. Ports are checked unless the instance `runs`. Accesses the file system.
pub(super) fn unmet_precondition(config: &Config, had_data: bool, runs: bool) -> Option<String> {
    let data = config.data.display();
    let owner = match std::fs::metadata(&config.data) {
        Ok(metadata) => metadata.uid(),
        Err(error) => {
            return Some(format!(
                "its data directory {data} is missing ({error}): mount its disk, or create the directory"
            ));
        }
    };
    let user = std::fs::metadata("/proc/self").map_or(owner, |own| own.uid());
    if owner != user {
        return Some(format!(
            "its data directory {data} belongs to user {owner}, but the instance runs as user {user}: chown -R {user} \
             {data}"
        ));
    }
    if had_data && !quorate_files::may_exist(&config.data.join("identity")) {
        return Some(format!(
            "its data directory {data} is empty: mount its disk; if it was emptied on purpose, run instanceExec start \
             -force"
        ));
    }
    if let Err(error) = nix::unistd::access(&config.data, AccessFlags::R_OK | AccessFlags::W_OK) {
        return Some(format!("its data directory {data} cannot be written: {}", error.desc()));
    }
    if quorate_files::disk_space(&config.data).is_ok_and(|space| space.available < FREE_BYTES_MIN) {
        return Some(format!("the file system of {data} is full"));
    }
    if let Some(Err(error)) = config.certificates.as_deref().map(quorate_tls::Credentials::open) {
        return Some(format!("certificates: {error}"));
    }
    let addresses = [&config.sql_listen, &config.peer_listen].into_iter().chain(&config.http_listen).filter(|_| !runs);
    addresses.filter_map(|address| address.to_string().parse::<SocketAddr>().ok()).find_map(|address| {
        std::net::TcpListener::bind(address).err().map(|error| format!("it cannot listen on {address}: {error}"))
    })
}

/// Loads the configuration of a supervised instance.
pub(super) fn load(file: &Path) -> Result<Config, ConfigError> {
    let config = Config::load(&ConfigArgs { config: Some(file.to_owned()), flags: Vec::new() })?;
    if config.supervision.listen.is_some() {
        return Ok(config);
    }
    let missing = (
        "supervisor_listen".to_owned(),
        "missing: the address on which the supervisor listens for operators, such as 127.0.0.1:7530".to_owned(),
    );
    Err(ConfigError::InvalidKeys(InvalidKeys { file: Some(file.to_owned()), keys: vec![missing] }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn s06_a_data_directory_of_another_user_is_named_with_its_owner() {
        let folder = tempfile::tempdir().unwrap();
        // Only root can change a directory's owner. For any other user, `/` has a different owner.
        let given = std::os::unix::fs::chown(&folder, Some(65_533), None);
        let (data, owner) = if given.is_ok() { (folder.path(), 65_533) } else { ("/".as_ref(), 0) };
        let config = Config { data: data.to_owned(), ..Config::read(&toml::Table::new()).0 };
        let why = unmet_precondition(&config, false, true).unwrap();
        assert!(why.starts_with(&format!("its data directory {} belongs to user {owner},", data.display())), "{why}");
    }
}
