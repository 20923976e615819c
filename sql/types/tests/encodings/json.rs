//! JSON and jsonpath.

use quorate_sql_types::error::SqlState;
use quorate_sql_types::extended::json::path::MAX_HEIGHT;
use quorate_sql_types::extended::json::{Builder, Jsonb, Kind, MAX_DEPTH};
use quorate_sql_types::format::{FormatSettings, decode_text};
use quorate_sql_types::key;
use quorate_sql_types::row::RowCodec;
use quorate_sql_types::types::{Extended, Type};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::{check_encodings, parse, show};

fn pick(random: &mut StdRng, choices: &str) -> String {
    (*choices.split(' ').collect::<Vec<_>>().choose(random).unwrap()).to_owned()
}

fn document(random: &mut StdRng, depth: u32) -> String {
    const STRINGS: &str = r#""" "a" "\u0061" "b" "aa" "\n\"\\" "é" "\ud83d\ude00""#;
    let count = random.random_range(0..3);
    match random.random_range(0..if depth == 0 { 3 } else { 6 }) {
        0 => pick(random, "null true false"),
        1 => pick(random, "0 -0.0 1 1.0 10e-1 1.10 10 9.99 0.05 -1 -1.5 -1.05 -10 1e254 1e400 -1e400 1e-400 -1E+253"),
        2 => pick(random, STRINGS),
        3 => format!("[{}]", (0..count).map(|_| document(random, depth - 1)).collect::<Vec<_>>().join(" ,")),
        _ => {
            let member = |_| format!("{}:\n{}", pick(random, STRINGS), document(random, depth - 1));
            format!("{{{}}}", (0..count).map(member).collect::<Vec<_>>().join(","))
        }
    }
}

fn path_expression(random: &mut StdRng, depth: u32) -> String {
    let inner = |random: &mut StdRng| path_expression(random, depth - 1);
    match random.random_range(0..if depth == 0 { 1 } else { 7 }) {
        0 => pick(random, r#"$ $x $"a\"" 1 .5 1e2 "s\n" null true"#),
        1 => {
            format!("({}){}", inner(random), pick(random, r#".a ."b" .* [*] .** .**{1} .size() [last,1] .datetime()"#))
        }
        2 => format!("{} {} ({})", inner(random), pick(random, "+ - * / %"), inner(random)),
        3 => format!("{}{}", pick(random, "+ -"), inner(random)),
        4 => format!("$[{} to {}]", inner(random), inner(random)),
        5 => format!("({}).type()", path_predicate(random, depth - 1)),
        _ => format!("$ ? ({})", path_predicate(random, depth - 1)),
    }
}

fn path_predicate(random: &mut StdRng, depth: u32) -> String {
    let inner = |random: &mut StdRng| path_predicate(random, depth - 1);
    let operand = path_expression(random, depth);
    match random.random_range(0..if depth == 0 { 4 } else { 7 }) {
        0 => format!("{operand} {} {}", pick(random, "== <> < >="), path_expression(random, depth)),
        1 => format!("exists({operand})"),
        2 => format!("{operand} starts with $x"),
        3 => format!("{operand} like_regex \"a\" flag \"si\""),
        4 => format!("!({})", inner(random)),
        5 => format!("({}) is unknown", inner(random)),
        _ => format!("{} {} ({})", inner(random), pick(random, "&& ||"), inner(random)),
    }
}

fn error_code(text: &str, ty: &Type) -> SqlState {
    decode_text(text, ty, &FormatSettings::default()).unwrap_err().code
}

#[test]
fn encodings() {
    for ty in [Type::JSON, Type::JSONB] {
        check_encodings(&ty, |random| parse(&document(random, 3), &ty));
    }
    let ty = Extended::JsonPath.ty();
    check_encodings(&ty, |random| parse(&(pick(random, "lax strict") + " " + &path_expression(random, 3)), &ty));
}

#[test]
fn jsonb_sorts_as_in_postgresql() {
    let sorted = r#"[] null "B" "a" "aa" -1e400 -2 -1.5 0 1e-400 1 1e400 false true [null] [1] [true] [[]] [[1]] [{}]
        [1,2] {} {"a":null} {"a":[]} {"aa":1} {"b":1} {"a":1,"b":1}"#;
    let values: Vec<_> = sorted.split_whitespace().map(|text| parse(text, &Type::JSONB)).collect();
    assert!(values.is_sorted_by(|left, right| left < right));
    assert!(values.iter().map(|value| key::encode_key(1, [value]).unwrap()).is_sorted_by(|left, right| left < right));
}

#[test]
fn the_stored_forms_of_jsonb_do_not_change() {
    use quorate_sql_types::extended::Encoding;
    let document = Jsonb::new(r#"{"b": [null, true], "a": -1.50, "c": "x"}"#).unwrap();
    let (mut stored, mut key) = (Vec::new(), Vec::new());
    document.store(&mut stored).unwrap();
    document.write_key(&mut key).unwrap();
    assert_eq!(
        stored,
        b"\x01a-1.50\x03b\x01\x05\x01\x02\x02\x01\x00\x16cx\x02\x01\x07\x08\x10\x11\x13\x06\x02\x00\x17"
    );
    assert_eq!(key, b"\x07\x03a\x00\x03\x00\xfe\xce\xca\xffb\x00\x06\x02\x01\x05c\x00\x02x\x00");
}

#[test]
fn lookups_work_with_every_offset_width() {
    for count in [1, 20, 300, 20_000] {
        let members: Vec<String> = (0..count).rev().map(|n| format!("\"k{n}\": [{n}, null]")).collect();
        let document = Jsonb::new(&format!("{{{}}}", members.join(","))).unwrap();
        assert_eq!(document.root().count(), count);
        for n in 0..count {
            let found = document.root().field(&format!("k{n}")).unwrap().element(0).unwrap();
            assert_eq!(found.as_number(), Some(&n.to_string()[..]));
        }
        assert!(document.root().field("k").is_none());
    }
}

#[test]
fn documents_work_up_to_the_nesting_limit() {
    let nested = |depth: usize, leaf: &str| "{\"a\": ".repeat(depth) + leaf + &"}".repeat(depth);
    for ty in [Type::JSON, Type::JSONB] {
        let deepest = parse(&nested(MAX_DEPTH, "1"), &ty);
        assert_eq!(show(&deepest), nested(MAX_DEPTH, "1"));
        assert!(deepest < parse(&nested(MAX_DEPTH, "2"), &ty));
        let codec = RowCodec::new([ty.clone()]);
        assert_eq!(codec.decode_column(&codec.encode(std::slice::from_ref(&deepest)).unwrap(), 0).unwrap(), deepest);
        assert_eq!(error_code(&nested(MAX_DEPTH + 1, "1"), &ty), SqlState::STATEMENT_TOO_COMPLEX);
    }
    let deepest = Jsonb::new(&nested(MAX_DEPTH, "1")).unwrap();
    let wrapped = Builder::build(|out| {
        out.open(Kind::Array)?;
        out.node(deepest.root())?;
        out.close()
    });
    assert_eq!(wrapped.unwrap_err().code, SqlState::STATEMENT_TOO_COMPLEX);
}

#[test]
fn paths_round_trip_up_to_the_height_limit() {
    let ty = Extended::JsonPath.ty();
    let shapes = [("", "+1"), ("1+(", ")"), ("-", ""), ("", ".a"), ("$[", "]"), ("$?(exists(", "))"), ("(", ")")];
    for (before, after) in shapes {
        let path = |levels: usize| before.repeat(levels) + "$" + &after.repeat(levels);
        let accepted = (1..).map_while(|levels| decode_text(&path(levels), &ty, &FormatSettings::default()).ok());
        let highest = accepted.skip(MAX_HEIGHT / 5).last().unwrap();
        assert_eq!(parse(&show(&highest), &ty), highest);
        assert_eq!(error_code(&path(100_000), &ty), SqlState::STATEMENT_TOO_COMPLEX);
    }
}
