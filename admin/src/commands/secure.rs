//! `gridSecure` and `gridRevoke`. A password is made into its verifier here, and never leaves this program.

use std::path::Path;

use quorate_proto::admin as pb;
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::json;

use super::{REQUEST_TIMEOUT, Session};
use crate::client::{Failure, Kind};
use crate::{Exit, printable};

/// About 140 bits.
const PASSWORD_LENGTH: usize = 24;

/// The first line of a file.
fn password_in(path: &Path) -> Result<String, Failure> {
    let failed = |why: &dyn std::fmt::Display| Failure::Other(format!("{}: {why}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
    let line = text.trim_start_matches('\u{feff}').lines().next().filter(|line| !line.is_empty());
    line.map(str::to_owned).ok_or_else(|| failed(&"the first line must contain the password"))
}

impl Session {
    pub(super) async fn grid_revoke(&self, key: &str) -> Result<Exit, Failure> {
        let send = async |mut client: pb::AdminClient<_>| {
            client.grid_revoke(pb::GridRevokeRequest { key: key.to_owned() }).await
        };
        // Idempotent, so safe to retry.
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        self.print(&reply, || format!("Key {key} is revoked\n"))?;
        Ok(Exit::Done)
    }

    pub(super) async fn grid_secure(&self, superuser: &str, password_file: Option<&Path>) -> Result<Exit, Failure> {
        let drawn = Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH);
        let given = password_file.map(password_in).transpose()?;
        let verifier = quorate_password::verifier(given.as_ref().unwrap_or(&drawn));
        let request = pb::GridSecureRequest { superuser: superuser.to_owned(), verifier };
        let send = async |mut client: pb::AdminClient<_>| client.grid_secure(request.clone()).await;
        // Idempotent, so safe to retry.
        let reply = self.grid.call(Kind::ReadOnly, REQUEST_TIMEOUT, send).await?;
        let shown = given.is_none().then_some(drawn);
        self.print(&json!({ "superuser": superuser, "password": shown, "already": reply.already }), || {
            let state =
                if reply.already { "already required authentication" } else { "require authentication from now on" };
            let password =
                shown.as_ref().map_or("from the file".to_owned(), |shown| format!("{shown}\nIt is not shown again."));
            let open = "Warning: this command needed no certificate, so anyone who can reach the peer port can run it \
                 too; see peer_tls\n";
            let open = if self.grid.auth().is_none() { open } else { "" };
            format!("Sessions {state}.\nSuperuser {} has the password {password}\n{open}", printable::text(superuser))
        })?;
        Ok(Exit::Done)
    }
}
