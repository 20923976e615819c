//! Standbys of secured grids, each with its own certificate authority.

use quorate_tests::sql::PASSWORD;
use quorate_tls::Kind;
use tokio_postgres::NoTls;

use super::*;

/// The SQLSTATE with which a login is refused, if it is.
async fn login_refusal(grid: &Grid, password: &str) -> Option<String> {
    let url = format!("postgres://clerk:{password}@127.0.0.1:{}/demo", grid.gateways().ports[0]);
    let error = tokio_postgres::connect(&url, NoTls).await.err()?;
    Some(error.code().map_or_else(|| error.to_string(), |code| code.code().to_owned()))
}

async fn await_password(grid: &Grid, password: &str) {
    eventually("the password arrives", SETTLE, async || {
        let refusal = login_refusal(grid, password).await;
        ensure!(refusal.is_none(), "{refusal:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_follow_an_encrypted_backup_in_both_directions() {
    let options = Options { tls: true, ..one_instance(1) };
    let ((east, mut west), folder) = (two_grids(options.clone(), options).await, tempfile::tempdir().unwrap());
    let key = folder.path().join("key");
    std::fs::write(&key, "0123456789abcdef".repeat(4)).unwrap();
    let location = format!("{} -keyFile {}", folder.path().display(), key.display());
    east.secure().await;
    east.session(1).batch("CREATE ROLE clerk LOGIN PASSWORD 'first-secret'").await.unwrap();
    east.admin().must(&format!("dbBackup demo -to {location} -continuous")).await;
    let create = format!("dbStandby demo -from {location}");
    assert_admin_refused(&west, &create, "The primary requires passwords").await;
    west.secure().await;
    west.admin().must(&create).await;
    await_password(&west, "first-secret").await;
    assert_eq!(login_refusal(&west, PASSWORD).await.as_deref(), Some("28P01"));

    let certificates = west.issue_certificates(Kind::Operator, "switcher");
    let switch = format!("dbSwitchover demo -to {} -toCertificates {}", address(&mut west), certificates.display());
    east.admin().must(&switch).await;
    west.session(1).batch("ALTER ROLE clerk PASSWORD 'second-secret'").await.unwrap();
    await_password(&east, "second-secret").await;
    assert_eq!(login_refusal(&east, "first-secret").await.as_deref(), Some("28P01"));
    await_caught_up(&west, &east).await;
    tokio::join!(east.finish(), west.finish());
}
