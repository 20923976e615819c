//! Tests of which handshakes succeed.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::net::{TcpListener, TcpStream};

use crate::authority::{self, Request, for_days};
use crate::postgres::SslMode;
use crate::{Credentials, Kind, Protocol};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn authority(folder: &Path, name: &str) -> PathBuf {
    authority::create(&folder.join(name)).unwrap();
    folder.join(name)
}

fn issue(authority: &Path, kind: Kind, name: &str, validity: (SystemTime, SystemTime)) -> PathBuf {
    let directory = authority.with_file_name(name);
    authority::issue(authority, &Request { kind, name, addresses: &[], validity }, &directory).unwrap();
    directory
}

fn open(authority: &Path, kind: Kind, name: &str) -> Arc<Credentials> {
    Credentials::open(&issue(authority, kind, name, for_days(1))).unwrap()
}

/// The caller's identity as the server sees it, if both accept each other.
async fn handshake(server: &Credentials, caller: &Credentials) -> Option<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (called, _) = listener.accept().await.unwrap();
    let (accepted, _stream) =
        tokio::join!(server.accept_member(called.into()), caller.connect(socket.into(), Protocol::Peer));
    Some(accepted.ok()?.caller?.to_string())
}

#[tokio::test]
async fn a_handshake_needs_a_common_authority_and_an_instance_as_server() {
    let folder = tempfile::tempdir().unwrap();
    let (own, other) = (authority(folder.path(), "own"), authority(folder.path(), "other"));
    let (alpha, ann) = (open(&own, Kind::Instance, "alpha"), open(&own, Kind::Viewer, "ann"));
    assert_eq!(handshake(&alpha, &ann).await.as_deref(), Some("viewer \"ann\""));
    assert_eq!(handshake(&ann, &alpha).await, None);
    // The caller trusts both authorities, so the refusal must come from the server.
    let stranger = issue(&other, Kind::Instance, "stranger", for_days(1));
    let both = [&own, &other].map(|authority| std::fs::read(authority.join("ca.crt")).unwrap()).concat();
    std::fs::write(stranger.join("ca.crt"), both).unwrap();
    let stranger = Credentials::open(&stranger).unwrap();
    assert_eq!((handshake(&alpha, &stranger).await, handshake(&stranger, &alpha).await), (None, None));
}

#[tokio::test]
async fn validity_dates_are_checked_for_all_certificates_except_instances() {
    let (folder, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let own = authority(folder.path(), "own");
    for validity in [(now - 11 * YEAR, now - 10 * YEAR), (now + 10 * YEAR, now + 11 * YEAR)] {
        let instance = Credentials::open(&issue(&own, Kind::Instance, "alpha", validity)).unwrap();
        assert!(handshake(&instance, &instance).await.is_some());
        let refused = Credentials::open(&issue(&own, Kind::Operator, "ann", validity)).unwrap_err().to_string();
        assert!(refused.contains("expired") || refused.contains("not valid yet"), "{refused}");
    }
}

#[tokio::test]
async fn an_authority_is_replaced_under_a_running_server() {
    let folder = tempfile::tempdir().unwrap();
    let own = authority(folder.path(), "own");
    let (alpha, old) = (open(&own, Kind::Instance, "alpha"), open(&own, Kind::Operator, "old"));
    authority::renew(&own).unwrap();
    let new = open(&own, Kind::Operator, "new");
    let until = async |caller: &Credentials, is_taken| {
        let began = Instant::now();
        while handshake(&alpha, caller).await.is_some() != is_taken {
            assert!(began.elapsed() < Duration::from_secs(30));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let pass_on = || std::fs::copy(own.join("ca.crt"), folder.path().join("alpha/ca.crt")).unwrap();
    pass_on();
    until(&new, true).await;
    assert!(handshake(&alpha, &old).await.is_some());
    authority::retire(&own).unwrap();
    issue(&own, Kind::Instance, "alpha", for_days(1));
    until(&old, false).await;
    assert!(handshake(&alpha, &new).await.is_some());
}

#[tokio::test]
async fn an_instance_that_missed_an_authority_rotation_warns() {
    let folder = tempfile::tempdir().unwrap();
    let own = authority(folder.path(), "own");
    let alpha = open(&own, Kind::Instance, "alpha");
    for (step, note) in [
        (authority::renew as fn(&Path) -> _, "is not signed by the newest one yet"),
        (authority::retire, "would fail after a restart"),
    ] {
        step(&own).unwrap();
        std::fs::copy(own.join("ca.crt"), folder.path().join("alpha/ca.crt")).unwrap();
        let began = Instant::now();
        while !alpha.warnings().concat().contains(note) {
            assert!(began.elapsed() < Duration::from_secs(30), "{:?}", alpha.warnings());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[test]
fn errors_name_the_invalid_file_and_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let own = authority(folder.path(), "own");
    assert!(authority::create(&own).unwrap_err().why.contains("already"));
    let [alpha, beta] = ["alpha", "beta"].map(|name| issue(&own, Kind::Instance, name, for_days(1)));
    let why = || Credentials::open(&alpha).unwrap_err().to_string();
    std::fs::copy(beta.join("tls.key"), alpha.join("tls.key")).unwrap();
    assert!(why().contains("does not match tls.key"), "{}", why());
    std::fs::write(alpha.join("tls.key"), "-----BEGIN secret").unwrap();
    assert!(why().contains("not a PEM private key") && !why().contains("secret"), "{}", why());
    std::fs::set_permissions(alpha.join("tls.key"), std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(why().contains("chmod"), "{}", why());
}

#[tokio::test]
async fn an_expired_certificate_is_reported_with_its_date() {
    let folder = tempfile::tempdir().unwrap();
    let own = authority(folder.path(), "own");
    let end = SystemTime::UNIX_EPOCH + Duration::from_secs(1_600_000_000);
    let expired = "expired on 2020-09-13 12:26:40 UTC";
    let refused = Credentials::open(&issue(&own, Kind::Operator, "ann", (end - YEAR, end))).unwrap_err().to_string();
    assert!(refused.contains("operator \"ann\", key ") && refused.contains(expired), "{refused}");

    let server = Credentials::open(&issue(&own, Kind::Instance, "alpha", (end - YEAR, end))).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mode = SslMode::new("verify-full", Some(&own.join("ca.crt")), None).unwrap();
    let mode = mode.with_negotiation("direct").unwrap();
    let accept = async { server.accept_client(listener.accept().await.unwrap().0.into()).await };
    let (_, connected) = tokio::join!(accept, mode.connect("127.0.0.1", listener.local_addr().unwrap().port()));
    assert_eq!(connected.unwrap_err().to_string(), format!("the server's certificate {expired}"));
}

#[test]
fn system_roots_and_direct_negotiation_refuse_weak_modes() {
    for mode in ["disable", "prefer", "require", "verify-ca"] {
        let refused = SslMode::new(mode, Some(Path::new("system")), None).unwrap_err();
        assert!(refused.contains("needs sslmode=verify-full"), "{refused}");
    }
    let direct = |mode| SslMode::new(mode, None, None).unwrap().with_negotiation("direct").is_ok();
    assert_eq!(["disable", "prefer", "require"].map(direct), [false, false, true]);
}
