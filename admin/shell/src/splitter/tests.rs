//! The splitter on examples, and on generated scripts.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

fn split(lines: &[&str]) -> (Vec<Piece>, Splitter) {
    let mut splitter = Splitter::default();
    let pieces = lines.iter().flat_map(|line| splitter.push(line)).collect();
    (pieces, splitter)
}

fn statements(lines: &[&str]) -> Vec<String> {
    let (pieces, splitter) = split(lines);
    assert!(splitter.is_empty(), "left: {:?}", splitter.pending());
    pieces
        .into_iter()
        .map(|piece| match piece {
            Piece::Statement(text) => text,
            Piece::Command(text) => format!("\\{text}"),
        })
        .collect()
}

#[test]
fn statements_end_at_semicolons() {
    assert_eq!(statements(&["select 1; select", "2;;"]), ["select 1;", "select\n2;"]);
}

#[test]
fn semicolons_inside_quotes_comments_and_parentheses_end_nothing() {
    for text in [
        "select ';';",
        "select 'it''s;';",
        "select E'\\';';",
        "select E'it''s \\';';",
        "select \"a;b\";",
        "select $$ ; $$;",
        "select $x$ ; $$ ; $x$;",
        "select 1 /* ; /* ; */ ; */;",
        "select (1; 2);",
        "select a$1, $1;",
    ] {
        assert_eq!(statements(&[text]), [text]);
    }
    assert_eq!(statements(&["select 1 -- ; no", ";"]), ["select 1 -- ; no\n;"]);
    // Without E, a backslash is a character like others.
    assert_eq!(statements(&["select '\\'; select 2;"]), ["select '\\';", "select 2;"]);
}

#[test]
fn string_literals_continue_on_the_next_line() {
    for lines in [
        &["SELECT E'a'", "'it\\'s; b';"][..],
        &["SELECT E'a' -- it's", "", "  -- one", "\t'it\\'s \\n; b'", "'\\';';"][..],
        &["SELECT 'a'", "'b\\' ';';"][..],
    ] {
        assert_eq!(statements(lines), [lines.join("\n")]);
    }
    // After anything else, a new constant without E begins, in which a backslash is an ordinary character.
    for between in [" ", "\n/**/ ", ",\n", "\n|| "] {
        let first = format!("SELECT E'a'{between}'\\';");
        let text = format!("{first} SELECT 2;");
        let lines: Vec<&str> = text.split('\n').collect();
        assert_eq!(statements(&lines), [first.as_str(), "SELECT 2;"], "{text}");
    }
}

#[test]
fn a_carriage_return_ends_a_line() {
    let lines = ["-- note\r", "SELECT 'a\r", "b', E'c' -- ;\r", "'\\';';\r", "\\echo x\r", "SELECT 2;\r"];
    assert_eq!(statements(&lines), ["SELECT 'a\rb', E'c' -- ;\r'\\';';", "\\echo x", "SELECT 2;"]);
}

#[test]
fn the_prompt_char_shows_the_open_construct() {
    for (line, mark) in [
        ("", '='),
        ("-- nothing", '='),
        ("select", '-'),
        ("select '", '\''),
        ("select \"", '"'),
        ("select $a$", '$'),
        ("select (", '('),
        ("/* text", '*'),
    ] {
        assert_eq!(split(&[line]).1.prompt_char(), mark, "{line}");
    }
}

#[test]
fn a_backslash_command_leaves_the_statement_waiting() {
    let (pieces, mut splitter) = split(&["select 1", "\\timing on", "+ 1 \\g"]);
    assert_eq!(pieces, [Piece::Command("timing on".into()), Piece::Command("g".into())]);
    assert_eq!(splitter.finish().as_deref(), Some("select 1\n+ 1"));
    assert!(splitter.is_empty());
    assert_eq!(splitter.finish(), None);
}

#[test]
fn comments_alone_are_no_statement() {
    let (pieces, mut splitter) = split(&["-- a", "/* b */", "", "  "]);
    assert!(pieces.is_empty());
    assert_eq!(splitter.finish(), None);
    assert_eq!(split(&["/* a /* b */", "select 1;"]).1.finish().as_deref(), Some("/* a /* b */\nselect 1;"));
}

#[test]
fn an_atomic_body_is_part_of_its_statement() {
    let body =
        ["CREATE OR REPLACE FUNCTION f() RETURNS int", "BEGIN ATOMIC SELECT CASE WHEN a THEN t.end END;", "END;"];
    assert_eq!(statements(&body), [body.join("\n")]);
    let others = ["BEGIN;", "CREATE FUNCTION begin() RETURNS int RETURN CASE WHEN a THEN 1 END;", "END;"];
    assert_eq!(statements(&others), others);
}

fn split_with(variables: &Variables, script: &str) -> Vec<Piece> {
    let (mut splitter, mut pieces) = (Splitter::default(), Vec::new());
    for line in script.split_inclusive('\n') {
        splitter.begin_line(line.to_owned());
        pieces.extend(std::iter::from_fn(|| splitter.next_piece(Some(variables))));
    }
    pieces.extend(splitter.finish().map(Piece::Statement));
    pieces
}

#[test]
fn plain_variables_are_scanned_again_but_not_recursively() {
    let mut variables = Variables::default();
    for (name, value) in [("two", "select 1; select :one"), ("one", "2"), ("loop", "(:loop)")] {
        variables.set(name, value).unwrap();
    }
    let pieces = split_with(&variables, "select :loop, :loop, ':one', a::one, \\:one, :none, :{?none}; :two;");
    let expected = ["select (:loop), (:loop), ':one', a::one, :one, :none, FALSE;", "select 1;", "select 2;"];
    assert_eq!(pieces, expected.map(|text| Piece::Statement(text.to_owned())));
}

/// Text that would end a statement or begin another construct, if it were not quoted.
fn awkward_text(random: &mut StdRng) -> String {
    let parts = [
        ";",
        "'",
        "\"",
        "\\",
        "$",
        "$$",
        "--",
        "/*",
        "*/",
        "(",
        ")",
        "\n",
        "\r\n",
        " ",
        ":v",
        ":'v'",
        "é",
        "E",
        "\\q",
        " end ",
        " begin atomic ",
    ];
    (0..random.random_range(0..8)).map(|_| *parts.choose(random).unwrap()).collect()
}

/// A part of a statement, as it is written and as it must be sent.
fn fragment(random: &mut StdRng, value: &str) -> (String, String) {
    let text = awkward_text(random);
    let same = match random.random_range(0..11) {
        0 => format!("'{}'", text.replace('\'', "''")),
        1 => format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "\\'")),
        2 => format!("\"{}\"", text.replace('"', "\"\"")),
        3 => format!("$tag${text}$tag$"),
        4 => format!("/* {0} /* {0} */ */", text.replace('*', "")),
        5 => format!("--{}\n", text.replace(['\n', '\r'], "")),
        6 => {
            let (written, sent) = fragment(random, value);
            return (format!("({written} ; )"), format!("({sent} ; )"));
        }
        7 => return (":'v'".to_owned(), crate::variables::literal(value)),
        8 => return (":\"v\"".to_owned(), format!("\"{}\"", value.replace('"', "\"\""))),
        _ => (*["a$1", "$1", "x::v", "1.5", "CASE WHEN a THEN b END", "\n"].choose(random).unwrap()).to_owned(),
    };
    (same.clone(), same)
}

#[test]
fn generated_scripts_split_into_the_pieces_that_they_were_made_of() {
    for seed in 0..2000 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (mut variables, value) = (Variables::default(), awkward_text(random));
        variables.set("v", &value).unwrap();
        let (mut script, mut expected) = (String::new(), Vec::new());
        for _ in 0..random.random_range(1..6) {
            let frames = [("SELECT", "x;"), ("create procedure p() begin\natomic SELECT 1; SELECT", "x; end;")];
            let (start, end) = frames.choose(random).unwrap();
            let (written, sent): (Vec<_>, Vec<_>) =
                (0..random.random_range(0..6)).map(|_| fragment(random, &value)).unzip();
            script += &format!("{start} {} {end}", written.join(" , "));
            expected.push(Piece::Statement(format!("{start} {} {end}", sent.join(" , "))));
            let separator =
                *["", " ", "\n", "\r\n", ";", " -- ';\n", "\\echo ';' \\\\", "\n\\echo ';'\n"].choose(random).unwrap();
            script += separator;
            expected.extend(separator.contains("echo").then(|| Piece::Command("echo ';'".to_owned())));
        }
        assert_eq!(split_with(&variables, &script), expected, "seed {seed}: {script}");

        // Any text is split without a panic, and its tokens add up to it.
        let noise = awkward_text(random) + &awkward_text(random);
        split_with(&variables, &noise);
        assert_eq!(Lexer::default().tokens(&noise).map(|token| token.text).collect::<String>(), noise, "seed {seed}");
    }
}
