//! The port that operators and peers share. [`super::authentication`] identifies the caller.
//!
//! Peers are served on the consensus runtime, and operators' gRPC on the serving runtime.
//!
//! Connections must not use up the file descriptors that the instance needs for its files and peers. So operators and
//! unidentified connections each have a limit. At the latter, the oldest connection from the address with the most is
//! closed.

use std::sync::Arc;
use std::time::Duration;

use quorate_management::service::{AuthorizedService, Port};
use quorate_platform::{Listener, PendingConnections};
use quorate_proto::admin::AdminServer;
use quorate_supervisor::operator::{KEEPALIVE, Operator, refuse_operator};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::authentication::{AcceptedConnection, Authenticator};

/// A connection that is not identified within this time is closed.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts connections until `stop`, and returns once operators' requests have ended.
pub async fn serve(
    listener: Listener,
    consensus: tokio::runtime::Handle,
    port: Arc<dyn Port>,
    authenticator: Authenticator,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let (operators, accepted) = mpsc::channel(16);
    let accepting = consensus.spawn(accept(listener, Arc::new(authenticator), operators, stop.clone()));
    // The consensus runtime must not drive the operators' sockets.
    let incoming = ReceiverStream::new(accepted)
        .map(|mut operator: Operator| operator.stream.move_to_current_runtime().map(|()| operator));
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE.0))
        .http2_keepalive_timeout(Some(KEEPALIVE.1))
        .add_service(AdminServer::new(AuthorizedService::new(port)))
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await?;
    accepting.await??;
    Ok(())
}

async fn accept(
    listener: Listener,
    authenticator: Arc<Authenticator>,
    operators: mpsc::Sender<Operator>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let most = authenticator.connections_max;
    let listener = listener.move_to_current_runtime()?;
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
        let evicted = silent.enter(from.ip(), |count| count >= most);
        let (authenticator, operators, places) = (authenticator.clone(), operators.clone(), places.clone());
        tokio::spawn(async move {
            let admitted = tokio::select! {
                admitted = tokio::time::timeout(HANDSHAKE_TIMEOUT, authenticator.admit(stream, from)) => admitted,
                _ = evicted => return tracing::debug!(%from, "too many connections are waiting for a handshake; \
                     closing the oldest"),
            };
            match admitted {
                Ok(Ok(Some(AcceptedConnection { stream, operator: None, key }))) => tokio::select! {
                    () = authenticator.peers.accept(stream, from) => {}
                    () = authenticator.wait_for_revocation(key) => {}
                },
                Ok(Ok(Some(AcceptedConnection { stream, operator: Some(caller), .. }))) => {
                    match places.try_acquire_owned() {
                        Ok(place) => drop(operators.send(Operator::new(stream, caller, place)).await),
                        Err(_) => {
                            let text = format!(
                                "this instance serves at most {most} operator connections: close some, or use another \
                             instance"
                            );
                            drop(refuse_operator(stream, &text).await);
                        }
                    }
                }
                Ok(Ok(None)) => {}
                Ok(Err(error)) => tracing::debug!(%from, %error, "connection closed before its handshake"),
                Err(_) => tracing::debug!(%from, "connection timed out before its handshake"),
            }
        });
    }
}
