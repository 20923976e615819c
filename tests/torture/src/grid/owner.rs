//! Which process has opened a connection on the loopback address. One that is closed already has no owner.

use std::collections::HashMap;
use std::io::Read as _;
use std::net::Ipv4Addr;

use socket2::{Socket, Type};

/// The instance whose process has a socket from the first port to the second. One port is not enough: the kernel reuses
/// a local port for connections to different destinations.
pub(super) fn owner(ports: (u16, u16), pids: &HashMap<usize, u32>) -> Option<usize> {
    let listed = |table| inode_of(&std::fs::read_to_string(table).ok()?, ports);
    let inode = sock_diag_inode(ports).or_else(|| ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(listed))?;
    let wanted = format!("socket:[{inode}]");
    pids.iter().find_map(|(instance, pid)| {
        let open = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
        let owns = open
            .flatten()
            .any(|fd| std::fs::read_link(fd.path()).is_ok_and(|target| target.to_string_lossy() == wanted));
        owns.then_some(*instance)
    })
}

/// The inode of one socket, by sock_diag(7) if the kernel has it. Listing all sockets gets slower with each connection
/// of the last minute, until instances time out and open ever more connections.
fn sock_diag_inode((own, other): (u16, u16)) -> Option<String> {
    const AF_NETLINK: i32 = 16;
    const NETLINK_SOCK_DIAG: i32 = 4;
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const NLM_F_REQUEST: [u8; 2] = 1_u16.to_ne_bytes();
    const AF_INET: u8 = 2;
    const IPPROTO_TCP: u8 = 6;
    const REQUEST_BYTES: u32 = 72;
    const INODE_AT: usize = 84;

    let address = [&Ipv4Addr::LOCALHOST.octets()[..], &[0; 12]].concat();
    let (any_state, any_interface, any_cookie) = ([0xFF; 4], [0; 4], [0xFF; 8]);
    let header: &[&[u8]] = &[&REQUEST_BYTES.to_ne_bytes(), &SOCK_DIAG_BY_FAMILY, &NLM_F_REQUEST, &[0; 8]];
    let kind: &[&[u8]] = &[&[AF_INET, IPPROTO_TCP, 0, 0], &any_state];
    let id: &[&[u8]] = &[&own.to_be_bytes(), &other.to_be_bytes(), &address, &address, &any_interface, &any_cookie];
    let mut kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into())).ok()?;
    kernel.send(&[header, kind, id].concat().concat()).ok()?;
    let mut answer = [0; 512];
    let length = kernel.read(&mut answer).ok()?;
    let inode = answer[..length].get(INODE_AT..)?.first_chunk()?;
    (answer[4..6] == SOCK_DIAG_BY_FAMILY).then(|| u32::from_ne_bytes(*inode).to_string())
}

/// The inode of the connected socket with these ports, its own one first, in the kernel's table.
fn inode_of(table: &str, (own, other): (u16, u16)) -> Option<String> {
    let (own, other) = (format!(":{own:04X}"), format!(":{other:04X}"));
    table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let (local, remote, state) = (fields.next()?, fields.next()?, fields.next()?);
        let inode = fields.nth(5)?;
        // 01 is ESTABLISHED: a listener on the same port is not the connection.
        (local.ends_with(&own) && remote.ends_with(&other) && state == "01").then(|| inode.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_is_traced_to_its_process_while_it_is_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ports = (stream.local_addr().unwrap().port(), stream.peer_addr().unwrap().port());
        let pids = [(7, std::process::id())].into();
        assert_eq!(owner(ports, &pids), Some(7));
        drop(stream);
        assert_eq!(owner(ports, &pids), None);
    }

    #[test]
    fn connections_from_the_same_port_to_different_places_are_kept_apart() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 11 1 0 100 0 0 10 0
   1: 0100007F:C001 0100007F:1F91 01 00000000:00000000 00:00000000 00000000     0        0 12 1 0 20 4 30 10 -1
   2: 0100007F:C001 0100007F:1F90 01 00000000:00000000 00:00000000 00000000     0        0 13 1 0 20 4 30 10 -1
";
        assert_eq!(inode_of(table, (0xc001, 0x1f90)).as_deref(), Some("13"));
        assert_eq!(inode_of(table, (0x1f90, 0)), None, "it listens only");
    }
}
