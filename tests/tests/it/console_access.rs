//! The console's login, for direct and forwarded requests from this machine.

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const FORWARDED: &str = "X-Forwarded-For: 192.0.2.1\r\n";
/// `vera:m²`, which SASLprep changes.
const LOGIN: &str = "Authorization: basic dmVyYTptwrI=\r\n";

async fn assert_status(address: &str, request: &str, headers: &str, status: u16) {
    eventually(&format!("{request} with {headers:?} gives {status}"), SETTLE, async || {
        let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(format!("{request} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        ensure!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_reverse_proxy_does_not_publish_the_console() {
    let mut grid = Grid::start_with(Options { tls: true, ..Options::default() }).await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    assert_status(&address, "GET /console/work", "", 200).await;
    assert_status(&address, "GET /console/work", FORWARDED, 401).await;
    assert_status(&address, "HEAD http://localhost/live", FORWARDED, 200).await;
    assert_status(&address, "POST /live", "", 405).await;

    grid.secure().await;
    let roles = "CREATE ROLE quorate_viewer; CREATE ROLE vera LOGIN PASSWORD 'm²' IN ROLE quorate_viewer";
    grid.session(1).batch(roles).await.unwrap();
    for request in ["GET /", "GET /console/grid", "GET /console/work", "GET /console/placement"] {
        assert_status(&address, request, "", 401).await;
        assert_status(&address, request, &format!("{FORWARDED}{LOGIN}"), 200).await;
    }
    assert_status(&address, "GET /metrics", "", 200).await;

    grid.reconfigure(1, "console_login", "forwarded").await;
    assert_status(&address, "GET /console/work", "", 200).await;
    assert_status(&address, "GET /console/work", FORWARDED, 401).await;
    grid.finish().await;
}
