//! The one port for operators and peers; [`super::door`] says which a caller is.
//!
//! Peers are served on the runtime of consensus, operators' gRPC on the other one.
//!
//! However many connections come, they leave room for the instance's files and its peers: there is a limit to operators, and one to connections that have not
//! said what they are. Of those the oldest has to go, of the address that has most.

use std::sync::Arc;
use std::time::Duration;

use quorate_management::service::{Guarded, Port};
use quorate_platform::{Listener, PendingConnections};
use quorate_proto::admin::AdminServer;
use quorate_supervisor::operator::{KEEPALIVE, Operator, refuse_operator};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::door::{Admitted, Door};

/// A connection that has not said what it is within this time is closed.
const SPEAK_WITHIN: Duration = Duration::from_secs(10);

/// Accepts until `stop`; returns once operators' requests have ended.
pub async fn serve(
    listener: Listener,
    consensus: tokio::runtime::Handle,
    port: Arc<dyn Port>,
    door: Door,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (operators, accepted) = mpsc::channel(16);
    let accepting = consensus.spawn(accept(listener, Arc::new(door), operators, stop.clone()));
    // The other runtime must not drive the operators' sockets.
    let incoming =
        ReceiverStream::new(accepted).map(|mut operator: Operator| operator.stream.move_here().map(|()| operator));
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE.0))
        .http2_keepalive_timeout(Some(KEEPALIVE.1))
        .add_service(AdminServer::new(Guarded::new(port)))
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await?;
    accepting.await??;
    Ok(())
}

async fn accept(
    listener: Listener,
    door: Arc<Door>,
    operators: mpsc::Sender<Operator>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let most = door.most;
    let listener = listener.move_here()?;
    let places = Arc::new(Semaphore::new(most));
    let mut silent = PendingConnections::default();
    loop {
        let (stream, from) = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Out of file descriptors, most likely: without a pause this would spin.
                    tracing::error!(%error, "accept a connection of a peer or an operator");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            },
        };
        let sent_away = silent.enter(from.ip(), |count| count >= most);
        let (door, operators, places) = (door.clone(), operators.clone(), places.clone());
        tokio::spawn(async move {
            let admitted = tokio::select! {
                admitted = tokio::time::timeout(SPEAK_WITHIN, door.admit(stream, from)) => admitted,
                _ = sent_away => return tracing::debug!(%from, "too many connections are waiting for a handshake; \
                     closing the oldest"),
            };
            match admitted {
                Ok(Ok(Some(Admitted { stream, operator: None, key }))) => tokio::select! {
                    () = door.peers.accept(stream, from) => {}
                    () = door.until_refused(key) => {}
                },
                Ok(Ok(Some(Admitted { stream, operator: Some(caller), .. }))) => match places.try_acquire_owned() {
                    Ok(place) => drop(operators.send(Operator::new(stream, caller, place)).await),
                    Err(_) => {
                        let text = format!(
                            "this instance serves at most {most} operator connections: close some, or use another \
                             instance"
                        );
                        drop(refuse_operator(stream, &text).await);
                    }
                },
                Ok(Ok(None)) => {}
                Ok(Err(error)) => tracing::debug!(%from, %error, "connection closed before its handshake"),
                Err(_) => tracing::debug!(%from, "connection timed out before its handshake"),
            }
        });
    }
}
