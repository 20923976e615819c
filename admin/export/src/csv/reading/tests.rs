//! Files as people save them give the rows of a clean file, or an error that names the remedy.

use std::cell::RefCell;

use tokio_postgres::types::Type;

use super::*;

fn open(content: &[u8], options: &CsvOptions) -> Result<Input, Error> {
    let table = Table::with_columns(&[
        ("id", Type::INT4),
        ("full_name", Type::TEXT),
        ("price", Type::NUMERIC),
        ("day", Type::DATE),
    ]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    Input::open(file.path(), &table, options)
}

/// The COPY data with `|` for tabs, or the error.
fn rows_with(content: impl AsRef<[u8]>, options: &CsvOptions) -> String {
    let data = RefCell::new(String::new());
    let send = |piece: Bytes| {
        data.borrow_mut().push_str(str::from_utf8(&piece).unwrap());
        true
    };
    match open(content.as_ref(), options).and_then(|input| input.read(&send)) {
        Ok(()) => data.take().replace('\t', "|"),
        Err(error) => error.to_string(),
    }
}

fn rows(content: impl AsRef<[u8]>) -> String {
    rows_with(content, &CsvOptions::default())
}

#[test]
fn other_dialects_import_the_same_rows_as_the_clean_file() {
    let (clean, expected) = ("id,full_name,price\n1,Müller,1234.50\n2000,,-0.5\n", "1|Müller|1234.50\n2000|\\N|-0.5\n");
    for file in [
        clean,
        "\u{feff}ID,Full Name, PRICE \r\n1,Müller,1234.50\r\n\r\n  \r\n2000,,-0.5",
        "sep=;\nid;full_name;price\n1;Müller;1.234,50\n;;\n2.000;;-0,5\n",
        "Disks of 5\"\nprice\n\nid\tfull_name\tprice\t\n1\tMüller\t1\u{a0}234,50\t\n2000\t\t0,5-\t\n",
        "id|full_name|price\r1.0|Müller|1,234.50\r2,000||(0.5)\r",
        "id,full_name,price\n1,Müller,\"1234,50\"\n2000,,\"−0,5\"\n,,\n",
    ] {
        assert_eq!(rows(file), expected, "{file:?}");
    }
    for mark in ["", "\u{feff}"] {
        let units = || mark.encode_utf16().chain(clean.encode_utf16());
        assert_eq!(rows(Vec::from_iter(units().flat_map(u16::to_le_bytes))), expected);
        assert_eq!(rows(Vec::from_iter(units().flat_map(u16::to_be_bytes))), expected);
    }
    let legacy = encoding_rs::WINDOWS_1252.encode(clean).0;
    assert!(
        rows(&legacy).starts_with("line 2: the text is not valid UTF-8; name the file's encoding, as in -encoding")
    );
    assert_eq!(rows_with(&legacy, &CsvOptions { encoding: Some("latin1".into()), ..CsvOptions::default() }), expected);
    assert_eq!(rows("id;full_name\n\"\";5\" disk\n2;3\" disk\n"), "\\N|5\" disk\n2|3\" disk\n");
}

#[test]
fn a_file_that_copy_accepts_keeps_its_meaning() {
    assert_eq!(rows("full_name,price\n\"\",1.234\n,\n a\"b,\"c ,NaN\n"), "|1.234\n\\N|\\N\n ab,c |NaN\n");
    assert_eq!(rows("full_name\n\\.\n\n \nid;price\n'a\n"), "\\\\.\n\\N\n \nid;price\n'a\n");
    let input = open(b"id,day\n1,01/02/2024\n", &CsvOptions::default()).unwrap();
    assert_eq!(input.date_order, DateOrder::Mdy);
    assert!(input.notes[0].contains("-date-order"));
}

#[test]
fn the_date_order_is_detected_from_any_row() {
    let order = |file: &str| open(file.as_bytes(), &CsvOptions::default()).unwrap().date_order;
    assert_eq!(order("id,day\n1,01/02/2024\n2,31.01.2024 10:00\n"), DateOrder::Dmy);
    assert_eq!(order("id;day\n1;01/02/2024\n2;1/31/24\n3;2024-02-01\n"), DateOrder::Mdy);
}

#[test]
fn dotted_dates_need_an_order_only_if_the_file_shows_none() {
    for dates in ["03.04.2025", "03.04.25", "3. 4. 2025", "03.04.2025 10:30", "01/02/2025\n03.04.2025"] {
        let error = rows(format!("day\n{dates}\n"));
        assert!(error.contains("-date-order") && error.contains("3."), "{error}");
    }
    let order = |dates: &str, date_order| {
        let options = CsvOptions { date_order, ..CsvOptions::default() };
        open(format!("day\n{dates}\n").as_bytes(), &options).unwrap().date_order
    };
    assert_eq!(order("03.04.2025\n13.04.2025", None), DateOrder::Dmy);
    assert_eq!(order("03.04.2025\n04.13.2025", None), DateOrder::Mdy);
    assert_eq!(order("03.04.2025", Some(DateOrder::Mdy)), DateOrder::Mdy);
    for unaffected in ["04.04.2025", "2025.04.03", "03/04/2025 10:30:00.5", "Apr. 3 2025"] {
        assert_eq!(order(unaffected, None), DateOrder::Mdy);
    }
}

#[test]
fn configured_null_texts_import_as_null() {
    let null_texts = vec!["n/a".into(), "-".into()];
    let options = CsvOptions { null_texts, trims: true, is_spreadsheet: true, ..CsvOptions::default() };
    let file = "id,full_name,day\nn/a,\"n/a\", - \n-1,N/A,n/a\n2,'n/a,\n";
    assert_eq!(rows_with(file, &options), "\\N|\\N|\\N\n-1|N/A|\\N\n2|n/a|\\N\n");
}

#[test]
fn errors_report_the_position_and_a_hint() {
    for (file, parts) in [
        ("id;day\n1;01.02.2024\n", ["line 2", "-date-order"]),
        ("id,day\n1,24/03/05\n", ["24/03/05", "-date-order"]),
        ("id,day\n1,13/01/2024\n2,01/13/2024\n", ["line 3", "disagree"]),
        ("id,day\n1,45366.125\n", ["line 2", "serial number"]),
        ("id;price\n1;1.234\n", ["1.234", "-decimal"]),
        ("id,price\n1,\"1,234\"\n", ["1,234", "-decimal"]),
        ("id,price\n1.000,1\n", ["1.000", "-decimal"]),
        ("id;price\n1;1.5\n2;1,5\n", ["line 3", "disagree"]),
        ("id,price,day\n1,12,5,\n", ["line 2 has 4 fields", "quotes"]),
        ("id,colour\n1,red\n", ["line 1", "-skip-column \"colour\""]),
        (",id\n0,1\n", ["line 2", "index=False"]),
        ("id,full_name\n1,a\n2,\"b\n3,c\n", ["line 3", "not closed"]),
        ("id:price\n1:2\n", ["header", "-delimiter"]),
        ("", ["no header", "column names"]),
    ] {
        let error = rows(file);
        assert!(parts.iter().all(|part| error.contains(part)), "{file:?}: {error}");
    }
}

#[test]
fn options_resolve_ambiguous_files() {
    let options = CsvOptions {
        delimiter: Some(b':'),
        decimal: Some(','),
        skipped_columns: vec!["Colour".into()],
        trims: true,
        is_spreadsheet: true,
        skips_empty_rows: true,
        ..CsvOptions::default()
    };
    assert_eq!(rows_with("price: colour: full_name\n1.234: red: '=1 \n::\n", &options), "1234|=1\n");
    assert_eq!(rows_with("price\n1.5\n", &options), "line 2: \"1.5\" contradicts -decimal");
}

#[test]
fn rows_map_back_to_lines() {
    let input = open(b"Title\r\nid,full_name\r\n1,\"a\r\nb\"\r\n\r\n2,c\r\n", &CsvOptions::default()).unwrap();
    assert_eq!([1, 2, 3].map(|row| input.line_of(row)), [Some(3), Some(6), None]);
}

#[test]
fn only_a_file_that_copy_accepts_has_a_default_decimal_mark() {
    for file in ["day,price\n31.01.2024,1.234\n", "Preise\nprice\n1.234\n"] {
        assert!(rows(file).contains("-decimal"), "{file:?}");
    }
}

#[test]
fn dates_with_spaces_have_an_order_too() {
    for date in ["01 02 2024", "1. 2. 2024", "1. 2. 2024 10:30"] {
        assert!(rows(format!("id;day\n1;{date}\n")).contains("-date-order"), "{date}");
    }
    for date in ["1 Feb 2024", "Feb 1 2024 10:30", "2024-02-01 10:30:00.5+01", "10:30:00.5 2024-02-01"] {
        assert_eq!(rows(format!("id;day\n1;{date}\n")), format!("1|{date}\n"));
    }
}

#[test]
fn stray_quotes_never_join_rows_silently() {
    for file in ["id\tfull_name\n1\t\"Al\n2\t5\" disk\n", "Disks\nid,full_name\n1,5\" disk\n2,3\" disk\n"] {
        assert!(rows(file).contains("quote in the middle"), "{file:?}");
    }
    let notes = |file: &str| open(file.as_bytes(), &CsvOptions::default()).unwrap().notes;
    assert!(notes("id,full_name\n1,5\" disk\n2,3\" disk\n")[0].contains("line 2"));
    assert!(notes("id;full_name\n1; \"5\"\" disk\" \n2;\"\"\"\"\n").is_empty());
}

#[test]
fn a_header_may_have_skipped_and_marked_names() {
    let options = CsvOptions { skipped_columns: vec!["kind".into()], is_spreadsheet: true, ..CsvOptions::default() };
    assert_eq!(rows_with("full_name,kind\na,b\nid,price\n", &options), "a\nid\n");
    assert_eq!(rows_with("'id,full_name\n1,a\n", &options), "1|a\n");
}
