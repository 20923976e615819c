//! The simulator as `quorate-platform` sees it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_platform::simulation::{Pending, SimulatedListener, SimulatedSocket, Simulator};
use rand::RngExt as _;
use tokio::time::sleep;

use crate::host::Host;
use crate::network::{EndId, Handshake, ProcessId};
use crate::world::{self, World};

/// As in Linux, the first retry comes after a second, and each further one after twice as long.
const CONNECT_ATTEMPTS: u32 = 7;
const HUNG_DISK_POLL: Duration = Duration::from_millis(10);

pub(crate) struct System;

/// The host that has an address. There is no name service.
fn resolve(world: &World, address: &str) -> io::Result<(usize, SocketAddr)> {
    let address: SocketAddr = address.parse().map_err(|_| ErrorKind::InvalidInput)?;
    let is_local = address.ip().is_loopback() || address.ip().is_unspecified();
    let owner = (0..world.machines.len()).find(|host| IpAddr::from(Host(*host).ip()) == address.ip());
    Ok((if is_local { world.current.0 } else { owner.ok_or(ErrorKind::HostUnreachable)? }, address))
}

async fn connect(address: String) -> io::Result<Box<dyn SimulatedSocket>> {
    let (caller, port) = world::with(|world| (world.current, world.rng.random_range(32_768..60_000)));
    let local = SocketAddr::from((Host(caller.0).ip(), port));
    let (to, peer) = world::with(|world| resolve(world, &address))?;
    let travel = |from, to| sleep(Duration::from_millis(world::with(|world| world.network.latency(from, to))));
    for attempt in 0..CONNECT_ATTEMPTS {
        travel(caller.0, to).await;
        let handshake = world::with(|world| match world.is_current_alive() {
            true => world.network.connect(caller, local, to, peer.port()),
            false => Handshake::Lost,
        });
        let result: io::Result<Box<dyn SimulatedSocket>> = match handshake {
            Handshake::Established(id) => Ok(Box::new(Socket { id, local, peer })),
            Handshake::Refused => Err(ErrorKind::ConnectionRefused.into()),
            Handshake::Lost => {
                sleep(Duration::from_secs(1 << attempt)).await;
                continue;
            }
        };
        travel(to, caller.0).await;
        return result;
    }
    Err(ErrorKind::TimedOut.into())
}

impl Simulator for System {
    fn connect(&self, address: &str) -> Pending<io::Result<Box<dyn SimulatedSocket>>> {
        Box::pin(connect(address.to_owned()))
    }

    fn listen(&self, address: &str) -> io::Result<Box<dyn SimulatedListener>> {
        let (owner, address) = world::with(|world| {
            let (host, mut address) = resolve(world, address)?;
            if host != world.current.0 {
                return Err(io::Error::from(ErrorKind::AddrNotAvailable));
            }
            address.set_port(world.network.listen(world.current, address.port())?);
            Ok((world.current, address))
        })?;
        Ok(Box::new(Listener { owner, address }))
    }

    fn disk_delay(&self) -> Pending<()> {
        Box::pin(async {
            let conditions = || world::with(|world| world.machines[world.current.0].conditions.clone());
            let latency = conditions().disk_latency;
            sleep(Duration::from_millis(world::with(|world| world.rng.random_range(latency)))).await;
            while conditions().is_disk_hung {
                sleep(HUNG_DISK_POLL).await;
            }
        })
    }

    fn suspend(&self, time: Duration) {
        let time = u64::try_from(time.as_millis()).expect("a sleep takes less than an eon");
        world::with(|world| world.machines[world.current.0].suspended_until = world.network.now + time);
    }

    fn boot_id(&self) -> String {
        world::with(|world| format!("boot-{}", world.machines[world.current.0].boots))
    }
}

#[derive(Debug)]
struct Socket {
    id: EndId,
    local: SocketAddr,
    peer: SocketAddr,
}

impl SimulatedSocket for Socket {
    fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        world::with(|world| match world.network.end(self.id) {
            Some(end) if !end.is_readable() => {
                end.reader = Some(context.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        })
    }

    fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        world::with(|world| match (world.network.window(self.id), world.network.end(self.id)) {
            (Some(0), Some(end)) => {
                end.writer = Some(context.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        })
    }

    fn try_peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        world::with(|world| world.network.peek(self.id, buffer))
    }

    fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        world::with(|world| world.network.read(self.id, buffer))
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        world::with(|world| world.network.write(self.id, bytes))
    }

    fn shutdown(&self, how: Shutdown) {
        world::with(|world| world.network.shutdown(self.id, how));
    }

    fn is_read_closed(&self) -> bool {
        world::with(|world| world.network.end(self.id).is_none_or(|end| end.is_read_closed))
    }

    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        world::try_with(|world| world.network.close(self.id));
    }
}

#[derive(Debug)]
struct Listener {
    owner: ProcessId,
    address: SocketAddr,
}

impl SimulatedListener for Listener {
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<Box<dyn SimulatedSocket>> {
        let accepted = world::with(|world| {
            let port = world.network.ports.get_mut(&(self.owner.0, self.address.port()))?;
            port.waker = Some(context.waker().clone());
            port.backlog.pop_front()
        });
        match accepted {
            Some((id, peer)) => Poll::Ready(Box::new(Socket { id, local: self.address, peer })),
            None => Poll::Pending,
        }
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        world::try_with(|world| world.network.stop_listening(self.owner, self.address.port()));
    }
}
