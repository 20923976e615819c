//! Decides which requests may see the console.
//!
//! A reverse proxy on this machine makes remote requests look local, and need not add a header that says so. Only
//! [`ConsoleLogin::Always`] is therefore safe behind every proxy.

use std::net::IpAddr;

use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_management::service::Port as _;

use super::Console;
use crate::config::{ConsoleLogin, PeerTls};

const PROXY_HEADERS: [&str; 7] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-forwarded-server", "x-real-ip"];

/// Why a request may not see the console.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::instance) enum Refusal {
    NeedsTls,
    NeedsLogin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// From this machine, and addressed to it.
    Local,
    /// Through a proxy on this machine.
    Forwarded { to_localhost: bool },
    /// From another machine, or to another host name, as a foreign page can make its visitor's browser send.
    Remote,
}

impl Origin {
    fn of(request: &Parts, from: IpAddr) -> Origin {
        let host = request.headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let to_localhost = is_localhost(request.uri.authority().map_or(host, |authority| authority.as_str()));
        if !from.to_canonical().is_loopback() {
            Origin::Remote
        } else if PROXY_HEADERS.iter().any(|name| request.headers.contains_key(*name)) {
            Origin::Forwarded { to_localhost }
        } else if to_localhost {
            Origin::Local
        } else {
            Origin::Remote
        }
    }

    fn needs_login(self, login: ConsoleLogin) -> bool {
        match self {
            Origin::Local => login == ConsoleLogin::Always,
            Origin::Forwarded { to_localhost } => !(to_localhost && login == ConsoleLogin::Remote),
            Origin::Remote => true,
        }
    }
}

fn is_localhost(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(host, |(name, _)| name);
    name == "localhost" || name.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The role and the password of HTTP's basic authentication.
fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let plain = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (role, password) = plain.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some((role.to_owned(), password.to_owned()))
}

impl Console {
    pub(in crate::instance) async fn admit(
        &self,
        request: &Parts,
        from: IpAddr,
        is_encrypted: bool,
    ) -> Result<(), Refusal> {
        let origin = Origin::of(request, from);
        if self.is_public() || !origin.needs_login(self.login()) {
            return Ok(());
        }
        if origin == Origin::Remote && !is_encrypted && !self.config.without_tls {
            return Err(Refusal::NeedsTls);
        }
        match credentials(&request.headers) {
            Some((role, password)) if self.monitor.gateway.is_viewer(&role, &password, from).await => Ok(()),
            _ => Err(Refusal::NeedsLogin),
        }
    }

    /// Whether the configuration makes the console public.
    fn is_public(&self) -> bool {
        let config = &self.config;
        let is_insecure = config.without_tls && config.without_passwords && config.peer_tls != PeerTls::Require;
        is_insecure && config.console_login.is_none()
    }

    fn login(&self) -> ConsoleLogin {
        let by_grid = || match self.port.local_model() {
            Ok(model) if model.roles.local_console_login => ConsoleLogin::Always,
            // Without a model the console shows nothing.
            _ => ConsoleLogin::Forwarded,
        };
        self.config.console_login.unwrap_or_else(by_grid)
    }

    /// The warning for a grid that was secured before the console asked for passwords on localhost.
    pub(super) fn login_warning(&self) -> Option<String> {
        let is_open = self.config.console_login.is_none() && self.login() != ConsoleLogin::Always;
        let is_secured = self.port.local_model().is_ok_and(|model| model.roles.seed.is_some());
        (is_open && is_secured && !self.is_public()).then(|| {
            "The console needs no password on localhost, so a reverse proxy there may publish it. Set console_login \
             to \"always\" in the configuration, or to \"forwarded\" to keep local access"
                .to_owned()
        })
    }

    /// Logs [`Self::login_warning`] once the instance has a model of its grid.
    pub(in crate::instance) async fn log_login_warning(&self) {
        while self.port.local_model().is_err() {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        if let Some(warning) = self.login_warning() {
            tracing::warn!("{warning}");
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    /// Whether a login is needed with always, forwarded and remote.
    fn needs_login(from: [u8; 4], target: &str, headers: &[(&str, &str)]) -> [bool; 3] {
        let request = headers.iter().fold(Request::get(target), |request, (name, value)| request.header(*name, *value));
        let origin = Origin::of(&request.body(()).unwrap().into_parts().0, from.into());
        [ConsoleLogin::Always, ConsoleLogin::Forwarded, ConsoleLogin::Remote].map(|login| origin.needs_login(login))
    }

    #[test]
    fn a_request_is_local_by_its_address_its_host_name_and_the_absence_of_proxy_headers() {
        let (here, there) = ([127, 0, 0, 1], [10, 0, 0, 1]);
        for host in ["localhost", "localhost:7520", "127.0.0.1:7520", "[::1]", "[::1]:7520"] {
            assert_eq!(needs_login(here, "/", &[("Host", host)]), [true, false, false], "{host}");
            assert_eq!(needs_login(here, "/", &[("Host", host), ("X-Forwarded-For", "a")]), [true, true, false]);
            assert_eq!(needs_login(here, "http://example.com/", &[("Host", host)]), [true; 3], "{host}");
            assert_eq!(needs_login(there, "/", &[("Host", host)]), [true; 3], "{host}");
        }
        for host in ["", "example.com:7520", "localhost.example.com", "127.0.0.1.example.com:1"] {
            assert_eq!(needs_login(here, "/", &[("Host", host)]), [true; 3], "{host}");
            assert_eq!(needs_login(here, "/", &[("Host", host), ("Via", "a")]), [true; 3], "{host}");
        }
    }
}
