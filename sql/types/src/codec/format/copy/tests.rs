//! Tests of the text and CSV formats of COPY.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// All records of a stream that comes in pieces of `size` bytes.
fn read(options: &CopyOptions, data: &[u8], size: usize) -> Result<Vec<Vec<Option<String>>>, Error> {
    let mut reader = CopyReader::new(options.clone());
    let mut records = Vec::new();
    let collect = |record: Record<'_>| (0..record.len()).map(|i| record.get(i).map(str::to_owned)).collect::<Vec<_>>();
    for piece in data.chunks(size) {
        reader.push(piece);
        while let Some(record) = reader.next_record()? {
            records.push(collect(record));
        }
    }
    if let Some(record) = reader.finish()? {
        records.push(collect(record));
    }
    Ok(records)
}

fn both(options: &CopyOptions, data: &str) -> Vec<Vec<Option<String>>> {
    let whole = read(options, data.as_bytes(), 1 << 20).expect("reads");
    for size in 1..8 {
        assert_eq!(read(options, data.as_bytes(), size).expect("reads"), whole, "in pieces of {size}");
    }
    whole
}

fn row(fields: &[Option<&str>]) -> Vec<Option<String>> {
    fields.iter().map(|field| field.map(str::to_owned)).collect()
}

#[test]
fn text_escapes_are_decoded() {
    let data = "1\ta\\tb\\\\\\n\t\\N\n\t\\101\\x41\\q\\\n!\t\\\\N\n\\.\nrest\n";
    let expected = vec![row(&[Some("1"), Some("a\tb\\\n"), None]), row(&[Some(""), Some("AAq\n!"), Some("\\N")])];
    assert_eq!(both(&CopyOptions::text(), data), expected);
    assert_eq!(both(&CopyOptions::text(), "x"), vec![row(&[Some("x")])], "the last line feed may be missing");
    assert_eq!(both(&CopyOptions::text(), "\n"), vec![row(&[Some("")])]);
}

#[test]
fn csv_quotes_span_lines() {
    let data = "a,\"b,\"\"c\"\"\nd\",,\"\"\n1,2,3,4\n";
    let expected =
        vec![row(&[Some("a"), Some("b,\"c\"\nd"), None, Some("")]), row(&[Some("1"), Some("2"), Some("3"), Some("4")])];
    assert_eq!(both(&CopyOptions::csv(), data), expected);
    let error = read(&CopyOptions::csv(), b"a,\"b", 9).map_err(|e| e.message.clone());
    assert_eq!(error, Err("unterminated CSV quoted field".to_owned()));
    let backslash = CopyOptions { escape: b'\\', header: true, ..CopyOptions::csv() };
    assert_eq!(both(&backslash, "h1,h2\n\"a\\\"b\\\\\n\",x\n"), vec![row(&[Some("a\"b\\\n"), Some("x")])]);
}

/// The results are those of PostgreSQL 15, except that it also refuses a mixture of LF and CRLF.
#[test]
fn the_first_line_decides_how_lines_end() {
    let column = |values: &[&str]| values.iter().map(|value| row(&[Some(value)])).collect::<Vec<_>>();
    for options in [CopyOptions::text(), CopyOptions::csv()] {
        for data in
            ["1\r2\r", "1\r2", "1\r\n2\r\n", "1\n2\r\n", "1\r\n2\n", "1\r\n2", "1\r2\r\\.\r3\r", "1\r\n2\r\n\\.\r\n3"]
        {
            assert_eq!(both(&options, data), column(&["1", "2"]), "{data:?}");
        }
        assert_eq!(both(&options, "1\r"), column(&["1"]));
        assert_eq!(both(&CopyOptions { header: true, ..options.clone() }, "a\r1\r2\r"), column(&["1", "2"]));
        for (data, found) in [
            ("1\n2\r", "carriage return"),
            ("1\r\n2\r3\r\n", "carriage return"),
            ("1\r\n2\r", "carriage return"),
            ("1\r2\r\n", "newline"),
        ] {
            let message = format!("{} {found} found in data", if options.csv { "unquoted" } else { "literal" });
            for size in 1..=data.len() {
                let error = read(&options, data.as_bytes(), size).expect_err(data);
                assert_eq!((error.code, &error.message), (SqlState::BAD_COPY_FILE_FORMAT, &message), "{data:?}");
            }
        }
    }
    assert_eq!(both(&CopyOptions::text(), "a\\\r\nb\n"), column(&["a\r", "b"]));
    assert_eq!(both(&CopyOptions::text(), "a\\\rb\r"), column(&["a\rb"]));
    assert_eq!(both(&CopyOptions::csv(), "\"a\rb\"\r\"c\r\nd\"\r"), column(&["a\rb", "c\r\nd"]));
}

#[test]
fn any_line_end_reads_back_in_any_pieces_and_a_mixture_is_refused() {
    const LINE_ENDS: [&str; 3] = ["\n", "\r\n", "\r"];
    let layouts = [CopyOptions::text(), CopyOptions::csv(), CopyOptions { escape: b'\\', ..CopyOptions::csv() }];
    for seed in 0..2000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let options = layouts.choose(&mut rng).expect("not empty");
        let field = |rng: &mut StdRng| {
            let characters = ['a', 'ä', '\r', '\n', '\\', '.', '"', ',', '\t'];
            let length = rng.random_range(0..5);
            rng.random_bool(0.8).then(|| (0..length).filter_map(|_| characters.choose(rng)).collect::<String>())
        };
        let count = rng.random_range(2..6);
        let records: Vec<_> = (0..count).map(|_| vec![field(&mut rng), field(&mut rng)]).collect();
        let stream = |line_end_of: &dyn Fn(usize) -> usize| {
            let mut out = BytesMut::new();
            for (line, record) in records.iter().enumerate() {
                write_record(record.iter().map(Option::as_deref), &[], options, &mut out);
                out.truncate(out.len() - 1);
                out.put_slice(LINE_ENDS[line_end_of(line) % 3].as_bytes());
            }
            out
        };
        let (style, size) = (rng.random_range(0..3), rng.random_range(1..12));
        let uniform = stream(&|_| style);
        let unterminated = &uniform[..uniform.len() - LINE_ENDS[style].len()];
        for data in [&uniform[..], unterminated] {
            assert_eq!(read(options, data, size).as_ref(), Ok(&records), "seed {seed}");
        }
        let odd_line = rng.random_range(0..count);
        let odd_style = if style == 2 { rng.random_range(0..2) } else { 2 };
        let mixed = stream(&|line| if line == odd_line { odd_style } else { style });
        let code = read(options, &mixed, size).map_err(|error| error.code);
        assert_eq!(code, Err(SqlState::BAD_COPY_FILE_FORMAT), "seed {seed}");
    }
}

#[test]
fn written_records_round_trip() {
    let records = [
        vec![Some("plain"), None, Some("")],
        vec![Some("tab\there"), Some("line\nfeed\r"), Some("back\\slash")],
        vec![Some("\\N"), Some("a,b\"c"), Some("ünïcode")],
        vec![Some("\\."), Some(""), None],
    ];
    for options in [
        CopyOptions::text(),
        CopyOptions::csv(),
        CopyOptions { delimiter: b'|', null: "nil".to_owned(), ..CopyOptions::text() },
    ] {
        let mut out = BytesMut::new();
        for record in &records {
            write_record(record.iter().copied(), &[], &options, &mut out);
        }
        let text = String::from_utf8(out.to_vec()).expect("UTF-8");
        assert_eq!(both(&options, &text), records.iter().map(|r| row(r)).collect::<Vec<_>>());
    }
    let mut out = BytesMut::new();
    write_record([Some("\\.")], &[], &CopyOptions::csv(), &mut out);
    assert_eq!(&out[..], b"\"\\.\"\n");
}

#[test]
fn invalid_text_bytes_are_rejected() {
    for data in [&b"a\xff\n"[..], b"a\\000\n", b"\\xc3\t\\xa4\n"] {
        assert_eq!(
            read(&CopyOptions::text(), data, 100).map_err(|e| e.code),
            Err(SqlState::CHARACTER_NOT_IN_REPERTOIRE)
        );
    }
}

#[test]
fn conflicting_options_are_rejected() {
    assert!(CopyOptions::text().check().is_ok());
    assert!(CopyOptions::csv().check().is_ok());
    assert!(CopyOptions { delimiter: b'\n', ..CopyOptions::text() }.check().is_err());
    assert!(CopyOptions { delimiter: b'a', ..CopyOptions::text() }.check().is_err());
    assert!(CopyOptions { quote: b',', ..CopyOptions::csv() }.check().is_err());
    assert!(CopyOptions { null: "a\tb".to_owned(), ..CopyOptions::text() }.check().is_err());
}
