//! Channels over connections that the caller makes, such as those with TLS.

use std::io;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Error};

/// The HTTP/2 refusal that an instance sends to a tool that connects without the required TLS.
pub const NEEDS_CERTIFICATE: &str = "this instance takes only operators with TLS";

/// Connects by `dial`, now and whenever the connection has broken.
pub async fn connect_by<S, F>(endpoint: Endpoint, dial: impl Fn() -> F + Send + 'static) -> Result<Channel, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    F: Future<Output = io::Result<S>> + Send + 'static,
{
    let connector = tower::service_fn(move |_| {
        let dialled = dial();
        async { dialled.await.map(TokioIo::new) }
    });
    endpoint.connect_with_connector(connector).await
}
