//! The PL/pgSQL parser: accepted and refused bodies, name resolution, limits, and seeded property tests.

use quorate_sql_parse::parse::plpgsql::*;
use quorate_sql_types::error::{Error, SqlState};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

/// Parses the body of `f(a integer, refcursor)`.
fn compile(returns: &str, body: &str) -> Result<Program, Error> {
    let parameter = |name: &str, class| Parameter { name: name.to_owned(), class };
    let signature = Signature {
        name: "f",
        kind: if returns == "procedure" { RoutineKind::Procedure } else { RoutineKind::Function },
        returns_void: returns == "void",
        returns_set: returns.contains("set"),
        has_out_parameters: returns.contains("out"),
        parameters: &[parameter("a", TypeClass::Scalar), parameter("", TypeClass::Cursor)],
        implicit: &[parameter("new", TypeClass::Composite)],
        database: None,
    };
    parse(body, &signature)
}

fn wrap(statements: &str) -> String {
    format!(
        "#variable_conflict use_column\n#print_strict_params on #option dump <<top>> DECLARE x int[]; r record; \
         k CONSTANT text COLLATE \"C\" NOT NULL DEFAULT 'ä'; n numeric(4, 2):=-1; b ALIAS FOR $1; w s.t%ROWTYPE; \
         v t.c%TYPE; u n%type; raise mood; \"A\"\"b\" int; c NO SCROLL CURSOR (p int, q text) FOR SELECT p, q; \
         BEGIN {statements} END top;"
    )
}

/// Statements, with their names in error contexts.
const ACCEPTED: &[(&str, &str)] = &[
    ("x[1][2:][:a]=-1;", "assignment"),
    ("top.r.f[1].g := max(z) FROM t;", "assignment"),
    ("raise := 1;", "assignment"),
    ("\"A\"\"b\" := $1;", "assignment"),
    ("$1 := f.a;", "assignment"),
    ("IF a THEN NULL; ELSIF b THEN ELSE END IF;", "IF"),
    ("CASE a WHEN 1, 2 THEN ELSE END CASE;", "CASE"),
    ("CASE WHEN a > 1 THEN END CASE;", "CASE"),
    ("<<l>> LOOP CONTINUE l WHEN a; EXIT top; END LOOP l;", "LOOP"),
    ("WHILE a<<1>2 LOOP EXIT; END LOOP;", "WHILE"),
    ("FOR i IN REVERSE 10..1 BY 2 LOOP i := 1; END LOOP;", "FOR with integer loop variable"),
    ("FOR a, r.f IN SELECT 1, 2 LOOP END LOOP;", "FOR over SELECT rows"),
    ("FOR r IN EXECUTE k USING 1, 2 LOOP END LOOP;", "FOR over EXECUTE statement"),
    ("FOR z IN c(q := 'a', p := 1) LOOP z.p := 1; END LOOP;", "FOR over cursor"),
    ("FOREACH x SLICE 1 IN ARRAY x LOOP END LOOP;", "FOREACH over array"),
    ("RETURN;", "RETURN"),
    ("RETURN NEXT .5;", "RETURN NEXT"),
    ("RETURN QUERY EXECUTE $q$;$q$ USING a;", "RETURN QUERY"),
    ("RAISE NOTICE E'it\\'s %%'\n' %', a USING HINT = k;", "RAISE"),
    ("RAISE 'it''s';", "RAISE"),
    ("RAISE NOTICE'ä';", "RAISE"),
    ("RAISE SQLSTATE '22012';", "RAISE"),
    ("ASSERT a > 0, 'no';", "ASSERT"),
    ("PERFORM FROM t;", "PERFORM"),
    ("SELECT INTO STRICT a, n 1, 2;", "SQL statement"),
    ("INSERT INTO t VALUES (1) RETURNING * INTO new;", "SQL statement"),
    ("EXECUTE k USING a INTO r;", "EXECUTE"),
    ("GET DIAGNOSTICS a = ROW_COUNT, v := PG_CONTEXT;", "GET DIAGNOSTICS"),
    ("OPEN $2 SCROLL FOR SELECT 1;", "OPEN"),
    ("OPEN c(1, 'a');", "OPEN"),
    ("FETCH RELATIVE -2 FROM c INTO a, n;", "FETCH"),
    ("MOVE BACKWARD ALL IN c;", "MOVE"),
    ("CLOSE c;", "CLOSE"),
    ("COMMIT AND NO CHAIN;", "COMMIT"),
    ("BEGIN EXCEPTION WHEN unique_violation OR SQLSTATE '22000' THEN RAISE; WHEN OTHERS THEN END;", "statement block"),
];

#[test]
fn every_statement_form_is_accepted() {
    for (text, name) in ACCEPTED {
        let program = compile("set", &wrap(text)).unwrap_or_else(|error| panic!("{text}: {error:?}"));
        assert_eq!(program.block.body.iter().map(|statement| statement.kind.name()).collect::<Vec<_>>(), [*name]);
        assert_eq!(program.transaction_control.is_some(), *name == "COMMIT");
    }
}

#[test]
fn compile_errors_have_codes_and_positions() {
    // `^` marks the position.
    for (returns, text, code, message) in [
        ("int", "^z := 1;", "42601", "\"z\" is not a known variable"),
        ("int", "SELECT 1 INTO a, ^z;", "42601", "\"z\" is not a known variable"),
        ("int", "SELECT 1 INTO a ^INTO a;", "42601", "INTO specified more than once"),
        ("int", "^k := 1;", "22005", "is declared CONSTANT"),
        ("int", "FOR ^k IN SELECT 1 LOOP END LOOP;", "22005", "is declared CONSTANT"),
        ("int", "DECLARE z int; ^z int; BEGIN END;", "42601", "duplicate declaration"),
        ("int", "DECLARE z int ^NOT NULL; BEGIN END;", "22004", "must have a default"),
        ("int", "DECLARE z ALIAS FOR ^$3; BEGIN END;", "42704", "does not exist"),
        ("int", "<<l>> BEGIN END ^m;", "42601", "differs from block's label"),
        ("int", "^EXIT;", "42601", "outside a loop"),
        ("int", "LOOP CONTINUE ^top; END LOOP;", "42601", "cannot be used in CONTINUE"),
        ("int", "RETURN^;", "42601", "missing expression"),
        ("int", "^RETURN NEXT 1;", "42804", "non-SETOF"),
        ("set", "RETURN ^1;", "42804", "returning set"),
        ("set out", "RETURN NEXT ^1;", "42804", "OUT parameters"),
        ("void", "RETURN ^1;", "42804", "returning void"),
        ("procedure", "RETURN ^1;", "42601", "in a procedure"),
        ("int", "RAISE '% %', 1;", "42601", "too few"),
        ("int", "RAISE '%%', 1;", "42601", "too many"),
        ("int", "RAISE nonsense;", "42704", "unrecognized exception condition"),
        ("int", "RAISE SQLSTATE ^'2201b';", "42601", "invalid SQLSTATE"),
        ("int", "a := 'ä' + ^FROM t;", "42601", "syntax error"),
        ("int", "PERFORM 1 + ^FROM t;", "42601", "syntax error"),
        ("int", "a := ^1 UNION SELECT 2;", "42601", "syntax error"),
        ("int", "IF a^;", "42601", "missing \"THEN\""),
        ("int", "OPEN c(1^);", "42601", "not enough arguments"),
        ("int", "CLOSE ^a;", "42804", "must be of type cursor"),
        ("int", "^FETCH ALL FROM c INTO r;", "0A000", "multiple rows"),
        ("int", "^GET STACKED DIAGNOSTICS a = ROW_COUNT;", "42601", "not allowed"),
    ] {
        let body = wrap(text);
        let error = compile(returns, &body.replace('^', "")).expect_err(text);
        let position = body.chars().position(|character| character == '^').map(|index| index as u32 + 1);
        assert_eq!((error.code.as_str(), error.position), (code, position), "{text}: {error}");
        assert!(error.message.contains(message), "{text}: {error}");
    }
    assert!(compile("int", "BEGIN END /* open").is_err());
}

#[test]
fn embedded_sql_keeps_its_text_line_and_scope() {
    fn is_shareable(_: &(impl Send + Sync)) {}
    let body = "<<l>> DECLARE a int := a;\nBEGIN PERFORM a;\nSELECT 1 INTO a FROM t; RETURN l.a; END";
    let program = compile("int", body).expect("parses");
    is_shareable(&program);
    let texts: Vec<_> = program.embedded().map(|(_, sql)| (sql.text.as_str(), sql.line, sql.variable)).collect();
    let expected = [("a", 1, Some(0)), ("SELECT a", 2, None), ("SELECT 1        FROM t", 3, None), ("l.a", 3, Some(4))];
    assert_eq!(texts, expected);
    let resolve = |id: SqlId, parts: &[&str]| program.namespace.resolve(program.sql[id].scope, parts, |slot| slot == 2);
    assert_eq!(resolve(0, &["l", "a"]), None);
    assert_eq!(resolve(1, &["a"]), Some((4, 1)));
    assert_eq!(resolve(1, &["f", "a"]), Some((0, 2)));
    assert_eq!(resolve(1, &["$2"]), Some((1, 1)));
    assert_eq!(resolve(1, &["new", "id"]), Some((2, 1)));
    assert_eq!(resolve(1, &["a", "id"]), None);
}

#[test]
fn categories_match_their_class() {
    let catches = |name, code| condition_codes(name).any(|own| Condition::Code(own).matches(SqlState::new(code)));
    assert!(catches("integrity_constraint_violation", "23505") && catches("unique_violation", "23505"));
    assert!(!catches("unique_violation", "23503"));
    assert!(catches("null_value_not_allowed", "22004") && catches("null_value_not_allowed", "39004"));
    assert!(Condition::Others.matches(SqlState::new("P0001")) && !Condition::Others.matches(SqlState::new("57014")));
}

#[test]
fn depth_is_bounded_and_length_is_not() {
    let nested = |depth| format!("BEGIN {} {} END", "IF a THEN ".repeat(depth), "END IF;".repeat(depth));
    assert!(compile("int", &nested(MAX_DEPTH - 1)).is_ok());
    assert_eq!(compile("int", &nested(20_000)).expect_err("too deep").code.as_str(), "54001");
    let long = format!("BEGIN IF a THEN {} END IF; END", "ELSIF a THEN ".repeat(5_000));
    assert_eq!(compile("int", &long).expect("parses").sql.len(), 5_001);
}

/// Returns random statements, and appends their names in preorder.
fn generate(random: &mut StdRng, depth: usize, names: &mut Vec<&str>) -> String {
    let containers =
        [("BEGIN", "END;", "statement block"), ("IF a THEN", "END IF;", "IF"), ("WHILE a LOOP", "END LOOP;", "WHILE")];
    let mut text = String::new();
    for _ in 0..random.random_range(0..4) {
        if depth > 0 && random.random() {
            let (open, close, name) = containers[random.random_range(0..containers.len())];
            names.push(name);
            text += &format!("{open} {} {close}", generate(random, depth - 1, names));
            names.push("end");
        } else {
            let (statement, name) = ACCEPTED[random.random_range(0..ACCEPTED.len())];
            if !statement.contains("END") {
                names.push(name);
                text += statement;
            }
        }
        text += [" ", "\n", " -- end;\n", "/* ' /* ; */ */"][random.random_range(0..4)];
    }
    text
}

fn shape(body: &[Statement], names: &mut Vec<&str>) {
    for statement in body {
        names.push(statement.kind.name());
        match &statement.kind {
            StatementKind::Block(block) => shape(&block.body, names),
            StatementKind::If { branches, .. } => shape(&branches[0].body, names),
            StatementKind::Loop { body, .. } => shape(body, names),
            _ => continue,
        }
        names.push("end");
    }
}

#[test]
fn generated_programs_keep_their_shape() {
    for seed in 0..200 {
        let (mut expected, mut found) = (Vec::new(), Vec::new());
        let body = wrap(&generate(&mut StdRng::seed_from_u64(seed), 4, &mut expected));
        shape(&compile("set", &body).unwrap_or_else(|error| panic!("{body}: {error}")).block.body, &mut found);
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[test]
fn mutated_programs_never_panic() {
    let insertions =
        ["'", "\"", "$", "$$", "(", ")", "[", ";", ".", "..", "ä", "\\", "/*", " into ", " end ", "%", "U&"];
    for seed in 0..3000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut body = wrap(ACCEPTED[seed as usize % ACCEPTED.len()].0);
        for _ in 0..random.random_range(1..3) {
            let start =
                body.floor_char_boundary(body.len() - random.random_range(0..body.len()) / random.random_range(1..8));
            let end = body.floor_char_boundary(start + random.random_range(0..6));
            body.replace_range(start..end, insertions[random.random_range(0..insertions.len())]);
        }
        if let Err(error) = compile("set", &body) {
            assert!(error.position.is_none_or(|at| at as usize <= body.chars().count() + 1), "{body}: {error:?}");
        }
    }
}
