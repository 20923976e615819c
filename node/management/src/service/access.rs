//! `gridSecure` and `gridRevoke`. Both return only once the running instances have the change, because the operator's
//! next step is to test it.

use quorate_proto::admin::{self as pb, AdminClient};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status as GrpcStatus};

use super::admin::{ACTIVE_TIMEOUT, AdminService, POLL_INTERVAL, forwarded_change};
use super::port::PortError;
use crate::commands::{Command, Reply, keys, roles};
use crate::model::roles::Secret;

/// Hexadecimal digits of a key's fingerprint.
const FINGERPRINT_DIGITS: usize = 32;

impl AdminService {
    /// Proposes a command, and waits up to a few seconds until the running instances have received it.
    pub(super) async fn propose_and_propagate(&self, command: Command) -> Result<(), PortError> {
        let (reply, until) = (self.port.propose(command).await??, Instant::now() + ACTIVE_TIMEOUT);
        let is_unacknowledged =
            || matches!(reply, Reply::Changed { sequence } if self.port.live().acknowledged_sequence < sequence);
        while is_unacknowledged() && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn secure(
        &self,
        request: Request<pb::GridSecureRequest>,
    ) -> Result<Response<pb::GridSecureReply>, GrpcStatus> {
        let pb::GridSecureRequest { superuser, verifier } = request.get_ref();
        if !verifier.starts_with("SCRAM-SHA-256$") || verifier.len() > 255 {
            return Err(GrpcStatus::invalid_argument("verifier must be a SCRAM-SHA-256 verifier, not a password"));
        }
        let here = || async {
            let already = self.port.read().await?.roles.seed.is_some();
            let (verifier, seed) = (Secret(verifier.clone()), Secret(uuid::Uuid::new_v4().to_string()));
            let change = roles::Change::Secure { superuser: superuser.clone(), verifier, seed };
            self.propose_and_propagate(Command::Roles { change, at_ms: self.port.now_ms() }).await?;
            Ok(pb::GridSecureReply { already })
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.grid_secure(request).await };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }

    pub(super) async fn revoke(
        &self,
        request: Request<pb::GridRevokeRequest>,
    ) -> Result<Response<pb::GridRevokeReply>, GrpcStatus> {
        let key = request.get_ref().key.to_ascii_lowercase();
        if key.len() != FINGERPRINT_DIGITS || !key.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            let text = format!(
                "A key fingerprint has {FINGERPRINT_DIGITS} hexadecimal digits; find it with quorate cert show or in \
                 the audit log"
            );
            return Err(quorate_proto::Refused { number: 0, text, hint: String::new() }
                .into_status(tonic::Code::InvalidArgument));
        }
        let here = || async {
            self.propose_and_propagate(Command::Keys {
                change: keys::Change::Revoke(key.clone()),
                at_ms: self.port.now_ms(),
            })
            .await?;
            Ok(pb::GridRevokeReply { refused: self.port.read().await?.refused_keys().into_iter().collect() })
        };
        let there = |mut client: AdminClient<Channel>, request| async move { client.grid_revoke(request).await };
        self.on_active(&request, here, there).await.map_err(forwarded_change)
    }
}
