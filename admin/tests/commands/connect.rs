//! Tests of finding the active manager, and of usage errors.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_management::service::PortError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Grid, Group, lock, run, serve};

#[test]
fn other_addresses_are_tried() {
    let grid = Grid::open();
    let closed = grid.runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        listener.local_addr().expect("bound")
    });
    assert_eq!(run(&format!("--at {closed},{} dbStatus", grid.at)).code, 0);
    let unreachable = run(&format!("dbStatus --at {closed}"));
    assert_eq!(unreachable.code, 3);
    assert!(
        unreachable.err.starts_with(&format!("Error : No instance of the grid answers\n  {closed}: ")),
        "{unreachable:?}"
    );
    assert!(unreachable.err.contains("refused"), "{unreachable:?}");
}

#[test]
fn a_hung_address_is_skipped_before_a_request_is_sent() {
    let grid = Grid::open();
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let ended = run(&format!("--at {},{} dbClose database1", hanging.local_addr().expect("bound"), grid.at));
    assert_eq!((ended.code, ended.out.as_str()), (0, "Database database1 close started\n"), "{ended:?}");
}

#[test]
fn requests_reach_the_active_instance() {
    let grid = Grid::open();
    let standby = Arc::new(Group::default());
    *lock(&standby.injected_error) = Some(PortError::NotActive { active: Some(grid.at.clone()) });
    let at = grid.runtime.block_on(serve(&standby));
    let ended = run(&format!("--at {at} dbStatus database1"));
    assert_eq!(ended.code, 0, "{ended:?}");
    assert!(ended.out.contains("created,loaded-complete,open"), "{ended:?}");
    // A data instance knows only some management instance, which need not be the active one.
    let data = Arc::new(Group::default());
    *lock(&data.injected_error) = Some(PortError::NotActive { active: Some(at.to_string()) });
    let at = grid.runtime.block_on(serve(&data));
    assert_eq!(run(&format!("--at {at} dbStatus database1")).code, 0);
    let refused = run(&format!("--at {at} dbOpen database1"));
    assert_eq!((refused.code, refused.err.as_str()), (1, "Error 12: Database database1 is already open\n"));
}

#[test]
fn a_redirect_loop_ends_as_unreachable() {
    let grid = Grid::created();
    let (left, right) = (Arc::new(Group::default()), Arc::new(Group::default()));
    let at = grid.runtime.block_on(serve(&left));
    let to = grid.runtime.block_on(serve(&right));
    *lock(&left.injected_error) = Some(PortError::NotActive { active: Some(to.to_string()) });
    *lock(&right.injected_error) = Some(PortError::NotActive { active: Some(at.to_string()) });
    let ended = run(&format!("--at {at} dbLoad database1"));
    assert_eq!(ended.code, 3, "{ended:?}");
    assert!(ended.err.contains("no management instance is active"), "{ended:?}");
}

/// Serves connections one at a time.
fn listen<F: Future<Output = ()> + Send>(grid: &Grid, serve: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr {
    grid.runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream).await;
            }
        });
        address
    })
}

/// An error of PostgreSQL's protocol that ends the connection.
fn fatal(state: &str, text: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C{state}\0M{text}\0\0");
    let length = (fields.len() as u32 + 4).to_be_bytes();
    [&b"E"[..], &length[..], fields.as_bytes()].concat()
}

#[test]
fn an_sql_port_is_detected_and_the_peer_port_suggested() {
    let grid = Grid::open();
    let at = listen(&grid, |mut stream| async move {
        let mut bytes = [0; 9];
        let _ = stream.read_exact(&mut bytes).await;
        // Like the gateway, sends an error for a startup packet without a user, and for invalid input. Unread input
        // resets the connection, so the error may be lost.
        let answer = match bytes {
            [0, 0, 0, 9, 0, 3, 0, 0, 0] => fatal("28000", "no PostgreSQL user name specified in startup packet"),
            _ => fatal("08P01", "invalid length of startup packet"),
        };
        let _ = stream.write_all(&answer).await;
    });
    let beside = format!("127.0.0.1:{}", at.port().checked_add(10).unwrap_or(7510));
    for line in ["dbStatus", "dbLoad database1"] {
        let ended = run(&format!("--at {at} {line}"));
        let text = format!(
            "Error : No instance of the grid answers\n  \
             {at}: this port is for SQL; quorate-admin needs the peer_address, by default {beside}\n  \
             Use that address: quorate-admin --at {beside} …\n"
        );
        assert_eq!((ended.code, ended.err), (3, text), "nothing was taken there");
        assert_eq!(run(&format!("--at {at},{} {line}", grid.at)).code, 0, "the next one is asked");
    }
}

/// The response of an instance's operator port to a SQL client.
async fn point_to_sql(stream: &mut TcpStream) -> std::io::Result<()> {
    const SSL_REQUEST: u32 = 80_877_103;
    loop {
        let length = stream.read_u32().await?;
        let request = stream.read_u32().await?;
        let mut rest = vec![0; length as usize - 8];
        stream.read_exact(&mut rest).await?;
        if request != SSL_REQUEST {
            break;
        }
        stream.write_all(b"N").await?;
    }
    let text = "this is the port for quorate-admin and for other instances\0HSQL is served at 127.0.0.1:7500.";
    stream.write_all(&fatal("08P01", text)).await
}

/// Takes a request in HTTP/2 to its end.
async fn take_request(stream: &mut TcpStream) -> std::io::Result<()> {
    let mut preface = [0; 24];
    stream.read_exact(&mut preface).await?;
    // Empty SETTINGS.
    stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, ..] = head;
        let mut frame = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        stream.read_exact(&mut frame).await?;
        // DATA or HEADERS with END_STREAM.
        if kind <= 1 && flags & 1 == 1 {
            return Ok(());
        }
    }
}

#[test]
fn a_change_with_an_unknown_outcome_is_not_resent() {
    let grid = Grid::open();
    // An instance whose connection breaks before it answers an operator.
    let at = listen(&grid, |mut stream| async move {
        let mut first = [1];
        let _ = stream.peek(&mut first).await;
        let _ = if first == [0] { point_to_sql(&mut stream).await } else { take_request(&mut stream).await };
    });
    let ended = run(&format!("--at {at},{} dbClose database1", grid.at));
    let text = format!("Error : The connection to {at} broke; the outcome of the command is unknown: ");
    assert!(ended.code == 1 && ended.err.starts_with(&text), "{ended:?}");
    assert_eq!(grid.run("dbOpen database1").err, "Error 12: Database database1 is already open\n");
    assert_eq!(run(&format!("--at {at},{} dbStatus", grid.at)).code, 0, "a question is asked again");
}

#[test]
fn an_unknown_protocol_is_reported() {
    let grid = Grid::open();
    let at = listen(&grid, |mut stream| async move {
        let mut bytes = [0; 8];
        let _ = stream.read_exact(&mut bytes).await;
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        // Read the client's further input, which would otherwise reset the connection before it reads the response.
        let _ =
            tokio::time::timeout(Duration::from_secs(1), tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    });
    let ended = run(&format!("--at {at} dbStatus"));
    assert_eq!(ended.code, 3, "{ended:?}");
    assert!(ended.err.contains("this port speaks another protocol"), "{ended:?}");
}

#[test]
fn invalid_addresses_are_usage_errors() {
    for (address, why) in
        [("127.0.0.1", "the port is missing"), ("127.0.0.1:99999", "from 1 to 65535"), (":7510", "the host is missing")]
    {
        let ended = run(&format!("--at {address} dbStatus"));
        assert_eq!(ended.code, 2, "{ended:?}");
        assert!(ended.err.contains(why), "{ended:?}");
    }
}

#[test]
fn misspelt_options_get_suggestions() {
    for (line, similar) in [
        ("dbStatus demo -sumary", "'--summary'"),
        ("dbCreate demo -replicaset 3", "'--replica-sets'"),
        ("dbUnload demo -froce", "'--force'"),
    ] {
        let ended = run(line);
        assert_eq!(ended.code, 2, "{ended:?}");
        assert!(ended.err.contains(similar), "{ended:?}");
    }
}

#[test]
fn usage_errors_show_the_correct_usage() {
    let ended = run("dbStatsu");
    assert_eq!(ended.code, 2);
    assert!(ended.err.contains("dbStatus"), "{ended:?}");
    assert_eq!(run("dbLoad").code, 2);
    assert_eq!(run("dbLoad demo -wait -nowait").code, 2);
    let help = run("--help");
    assert_eq!(help.code, 0);
    for word in ["gridCreate", "dbCreate", "dbLoad", "dbOpen", "dbStatus", "dbVerify", "127.0.0.1:7510", "Exit codes"] {
        assert!(help.out.contains(word), "--help speaks of {word}");
    }
}

#[test]
fn an_instance_specific_command_tries_only_the_first_address() {
    let grid = Grid::created();
    let closed = std::net::TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr()).expect("a port");
    let ended = run(&format!("--at {closed},{} mgmtActiveStart -force", grid.at));
    assert!(ended.code == 3 && ended.err.contains("no other address was tried"), "{ended:?}");
}
