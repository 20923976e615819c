//! Binary COPY and client encodings. The expected bytes are those of PostgreSQL 15.

use std::pin::pin;

use futures::TryStreamExt;
use tokio_postgres::binary_copy::{BinaryCopyInWriter, BinaryCopyOutStream};
use tokio_postgres::types::Type;

use crate::support::{Raw, Response, Server, execute, kinds, message, query, sync};

const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

async fn request(raw: &mut Raw, sql: &[u8]) -> Vec<Response> {
    raw.send(&message('Q', &[sql, b"\0"].concat())).await;
    raw.until_ready().await
}

/// Returns the responses that follow CopyInResponse.
async fn copy_in(raw: &mut Raw, sql: &str, data: &[u8]) -> Vec<Response> {
    raw.send(&[query(sql), message('d', data), message('c', b"")].concat()).await;
    raw.until_ready().await.split_off(1)
}

fn bodies(responses: &[Response], kind: char) -> Vec<&[u8]> {
    responses.iter().filter(|response| response.kind == kind).map(|response| &response.body[..]).collect()
}

fn error_field(responses: &[Response], letter: char) -> String {
    responses.iter().find(|response| response.kind == 'E').and_then(|error| error.field(letter)).expect("an error")
}

fn contains(response: &Response, bytes: &[u8]) -> bool {
    response.body.windows(bytes.len()).any(|window| window == bytes)
}

#[tokio::test]
async fn a_driver_copies_binary_rows_in_and_out() {
    let server = Server::start().await;
    let client = server.client().await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, name text, tags text[])").await.expect("created");
    let types = [Type::INT4, Type::TEXT, Type::TEXT_ARRAY];
    let rows: Vec<_> =
        (0..3000).map(|id| (id, (id % 3 > 0).then(|| format!("ä\n{id}")), vec![id.to_string()])).collect();
    let sink = client.copy_in("COPY t FROM STDIN (FORMAT binary)").await.expect("begins");
    let mut writer = pin!(BinaryCopyInWriter::new(sink, &types));
    for (id, name, tags) in &rows {
        writer.as_mut().write(&[id, name, tags]).await.expect("written");
    }
    assert_eq!(writer.finish().await.expect("ends"), 3000);
    for sql in ["COPY BINARY t TO STDOUT", "COPY (SELECT * FROM t) TO STDOUT BINARY"] {
        let stream = BinaryCopyOutStream::new(client.copy_out(sql).await.expect("begins"), &types);
        let mut read: Vec<(i32, Option<String>, Vec<String>)> =
            stream.map_ok(|row| (row.get(0), row.get(1), row.get(2))).try_collect().await.expect("read");
        read.sort();
        assert_eq!(read, rows);
    }
}

#[tokio::test]
async fn binary_copy_has_the_messages_and_errors_of_postgres() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    request(&mut raw, b"CREATE TABLE t (a int2, b varchar(2))").await;
    let row = b"\0\x02\0\0\0\x02\0\x07\xff\xff\xff\xff";
    for (second, code, context) in [
        (&row[..7], "22P04", "COPY t, line 2, column a"),
        (b"\0\x01", "22P04", "COPY t, line 2"),
        (b"\0\x02\0\0\0\x03abc\xff\xff\xff\xff", "22P03", "COPY t, line 2, column a"),
        (b"\0\x02\xff\xff\xff\xff\0\0\0\x03abc", "22001", "COPY t, line 2, column b"),
    ] {
        let responses = copy_in(&mut raw, "COPY t FROM STDIN BINARY", &[HEADER, row, second].concat()).await;
        assert_eq!([error_field(&responses, 'C'), error_field(&responses, 'W')], [code, context]);
    }
    let empty = request(&mut raw, b"COPY t TO STDOUT BINARY").await;
    assert_eq!(bodies(&empty, 'H'), [b"\x01\0\x02\0\x01\0\x01"]);
    assert_eq!(bodies(&empty, 'd'), [[HEADER, b"\xff\xff"].concat()]);
    let without_trailer = copy_in(&mut raw, "COPY t FROM STDIN BINARY", &[HEADER, row, row].concat()).await;
    assert_eq!(without_trailer[0].text(), "COPY 2");
    let full = request(&mut raw, b"COPY t TO STDOUT BINARY").await;
    assert_eq!(bodies(&full, 'd'), [&[HEADER, row].concat()[..], row, b"\xff\xff"]);
}

#[tokio::test]
async fn all_text_is_in_the_client_encoding() {
    let server = Server::start().await;
    let mut raw = Raw::connect(server.address).await;
    raw.start(&[("user", "tester"), ("database", "demo"), ("client_encoding", "windows-1252")]).await;
    assert!(bodies(&raw.until_ready().await, 'S').contains(&&b"client_encoding\0WIN1252\0"[..]));

    let responses = request(&mut raw, b"SELECT '\x80' AS \xe4, ascii('\x80')").await;
    assert!(responses[0].body.starts_with(b"\0\x02\xe4\0"));
    assert_eq!(responses[1].values(), [Some(b"\x80".to_vec()), Some(b"8364".to_vec())]);
    assert!(contains(&request(&mut raw, b"SELECT \xe4").await[0], b"\"\xe4\""));
    assert!(contains(&request(&mut raw, b"DROP TABLE IF EXISTS \xe4").await[0], b"\"\xe4\""));
    request(&mut raw, b"LISTEN \xe4").await;
    let mut responses = request(&mut raw, b"NOTIFY \xe4, '\x80'").await;
    if !kinds(&responses).contains('A') {
        responses.extend(raw.next().await);
    }
    assert!(bodies(&responses, 'A')[0].ends_with(b"\xe4\0\x80\0"));

    // A text parameter, a binary text[] and a binary bytea, with binary results.
    let array = b"\0\0\0\x01\0\0\0\0\0\0\0\x19\0\0\0\x01\0\0\0\x01\0\0\0\x01\x80";
    let parse = message('P', b"\xe4\0SELECT $1::text, $2::text[], $3::bytea, ascii($2[1]), ROW($1)\0\0\0");
    let head = b"\0\xe4\0\0\x03\0\0\0\x01\0\x01\0\x03\0\0\0\x01\xfc\0\0\0\x19";
    let bind = message('B', &[&head[..], array, b"\0\0\0\x01\x81\0\x01\0\x01"].concat());
    raw.send(&[parse, bind, execute("", 0), sync()].concat()).await;
    let expected = [&b"\xfc"[..], array, b"\x81", b"\0\0\x20\xac", b"\0\0\0\x01\0\0\0\x19\0\0\0\x01\xfc"];
    assert_eq!(raw.until_ready().await[2].values(), expected.map(|value| Some(value.to_vec())));

    request(&mut raw, b"CREATE TABLE t (a text)").await;
    copy_in(&mut raw, "COPY t FROM STDIN", b"\x80\n").await;
    copy_in(&mut raw, "COPY t FROM STDIN BINARY", &[HEADER, b"\0\x01\0\0\0\x01\x80"].concat()).await;
    assert_eq!(bodies(&request(&mut raw, b"COPY t TO STDOUT").await, 'd'), [b"\x80\n"; 2]);
    assert_eq!(bodies(&request(&mut raw, b"COPY t TO STDOUT BINARY").await, 'd')[1], b"\0\x01\0\0\0\x01\x80");
    assert_eq!(bodies(&request(&mut raw, b"COPY t TO STDOUT ENCODING 'UTF8'").await, 'd'), ["€\n".as_bytes(); 2]);
}

#[tokio::test]
async fn untranslatable_characters_fail_the_statement() {
    let server = Server::start().await;
    let mut raw = server.raw().await;
    request(&mut raw, "CREATE TABLE t (€ int)".as_bytes()).await;
    assert_eq!(bodies(&request(&mut raw, b"SET NAMES 'latin1'").await, 'S'), [b"client_encoding\0LATIN1\0"]);
    for sql in ["SELECT chr(8364)", "SELECT * FROM t", "SELECT chr(8364)::int", "COPY t TO STDOUT (HEADER)"] {
        assert_eq!(
            error_field(&request(&mut raw, sql.as_bytes()).await, 'M'),
            "character with byte sequence 0xe2 0x82 0xac in encoding \"UTF8\" has no equivalent in encoding \"LATIN1\"",
        );
    }
    request(&mut raw, b"SET client_encoding = WIN1252").await;
    assert_eq!(error_field(&request(&mut raw, b"SELECT '\x81'").await, 'C'), "22P05");
    request(&mut raw, b"SET client_encoding = SQL_ASCII").await;
    assert_eq!(request(&mut raw, "SELECT '€'".as_bytes()).await[1].values(), [Some("€".into())]);
    assert_eq!(error_field(&request(&mut raw, b"SELECT '\xe4'").await, 'C'), "22021");
}
