//! The grammar of routines, triggers, policies, views and recursive CTEs, with seeded property tests.

use quorate_sql_parse::parse::cte_clauses::{Cycle, Search, SearchAndCycle};
use quorate_sql_parse::parse::{Statement, modifying_statement, parse};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};

/// Words are separated by single spaces, so that mutations can work on words.
const ACCEPTED: &[&str] = &[
    "CREATE OR REPLACE FUNCTION s.f ( a int , OUT b t.c%TYPE , VARIADIC v text [ ] DEFAULT '{ä}' ) LANGUAGE sql \
     STABLE STRICT SECURITY DEFINER COST 5 SET search_path = a , b SET work_mem FROM CURRENT AS $$ select 1 $$",
    "CREATE FUNCTION f ( anyelement , double precision ) RETURNS TABLE ( a int ) LANGUAGE plpgsql ROWS 3 AS 'x'",
    "CREATE FUNCTION f ( a int = 1 ) RETURNS SETOF int RETURNS NULL ON NULL INPUT RETURN a + ( SELECT 1 )",
    "CREATE PROCEDURE p ( INOUT a int ) BEGIN ATOMIC ; INSERT INTO t VALUES ( a ) ; \
     SELECT CASE WHEN true THEN 1 END ; END",
    "ALTER FUNCTION f ( int , IN a text ) IMMUTABLE PARALLEL SAFE RESET ALL RESTRICT",
    "ALTER ROUTINE s.f RENAME TO g",
    "DROP PROCEDURE IF EXISTS p ( ) , q CASCADE",
    "GRANT EXECUTE ON FUNCTION f ( int ) , g TO PUBLIC",
    "COMMENT ON FUNCTION f ( int ) IS 'ä'",
    "CALL s.p ( 1 , b => NULL )",
    "DO LANGUAGE plpgsql $x$ begin end $x$",
    "CREATE TRIGGER g BEFORE INSERT OR UPDATE OF a , b ON t FOR EACH ROW WHEN ( new.a > 0 ) \
     EXECUTE FUNCTION f ( 1 , 'x' )",
    "CREATE TRIGGER g AFTER UPDATE ON t REFERENCING OLD TABLE AS o NEW TABLE n FOR STATEMENT EXECUTE PROCEDURE s.f ( )",
    "CREATE CONSTRAINT TRIGGER g AFTER DELETE ON t DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION f ( )",
    "ALTER TRIGGER g ON t RENAME TO h",
    "DROP TRIGGER IF EXISTS g ON s.t CASCADE",
    "ALTER TABLE t ENABLE REPLICA TRIGGER g , DISABLE TRIGGER ALL , FORCE ROW LEVEL SECURITY",
    "CREATE POLICY p ON t AS RESTRICTIVE FOR UPDATE TO a , CURRENT_USER USING ( a IN ( SELECT 1 ) ) WITH CHECK ( b )",
    "ALTER POLICY p ON t TO PUBLIC USING ( true )",
    "DROP POLICY IF EXISTS p ON t",
    "CREATE OR REPLACE TEMP VIEW v ( a ) WITH ( security_barrier ) AS SELECT 'ä' FROM t WITH LOCAL CHECK OPTION",
    "CREATE RECURSIVE VIEW v ( n ) AS SELECT 1 UNION SELECT n FROM v",
    "CREATE MATERIALIZED VIEW IF NOT EXISTS m ( a ) AS SELECT 1 WITH NO DATA",
    "REFRESH MATERIALIZED VIEW CONCURRENTLY m WITH DATA",
    "DROP VIEW IF EXISTS v , w CASCADE",
    RECURSIVE,
    UPSERT,
];
const RECURSIVE: &str = "WITH RECURSIVE r AS ( SELECT 1 UNION TABLE r ) SEARCH BREADTH FIRST BY A , \"B\" SET s \
                         CYCLE a SET m TO 'y' DEFAULT 0 USING p SELECT 1";
const UPSERT: &str = "WITH i AS ( INSERT INTO t VALUES ( 1 ) ON CONFLICT ( lower ( a ) , ( \"b\"\"\" || E'\\'' ) ) \
                      WHERE c DO NOTHING ) SELECT 1";

fn ctes(text: &str) -> Vec<sqlparser::ast::Cte> {
    let Statement::Query(query) = &*parse(text).expect("parses")[0].statement else { panic!("{text}") };
    query.with.clone().expect("has CTEs").cte_tables
}

#[test]
fn every_sample_is_one_statement() {
    for text in ACCEPTED {
        assert_eq!(parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).len(), 1, "{text}");
    }
}

#[test]
fn search_and_cycle_follow_their_cte() {
    let search = Search { is_depth_first: false, columns: vec!["a".into(), "B".into()], sequence: "s".into() };
    let cycle = Cycle {
        columns: vec!["a".into()],
        mark: "m".into(),
        value: "'y'".into(),
        default: "0".into(),
        path: "p".into(),
    };
    assert_eq!(
        Vec::from_iter(ctes(RECURSIVE).iter().map(SearchAndCycle::of)),
        [None, Some(SearchAndCycle { search: Some(search), cycle: Some(cycle) })]
    );
    assert!(parse(&RECURSIVE.replace("'y'", "random ( )")).is_err());
}

#[test]
fn a_conflict_target_in_a_cte_may_have_expressions() {
    let Statement::Insert(insert) = modifying_statement(&ctes(UPSERT)[0].query).unwrap() else { panic!() };
    let arbiter = insert.arbiter.unwrap();
    assert_eq!((arbiter.keys.len(), arbiter.predicate.is_some()), (2, true));
}

#[test]
fn mutated_statements_never_panic() {
    let hostile =
        ["'", "\"", "$", "$$", "(", ")", "[", ";", ".", ",", "ä", "\\", "/*", "--", "\n", "%", "U&", "'a'\n'b'"];
    let vocabulary = Vec::from_iter(ACCEPTED.iter().flat_map(|text| text.split(' ')));
    for seed in 0..10_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut words = Vec::from_iter(ACCEPTED[seed as usize % ACCEPTED.len()].split(' '));
        for _ in 0..random.random_range(1..4) {
            let (at, other) = (random.random_range(0..words.len()), random.random_range(0..words.len()));
            match random.random_range(0..6) {
                0 => words.truncate(at + 1),
                1 => words.swap(at, other),
                2 => words[at] = "",
                3 => words.insert(at, hostile[random.random_range(0..hostile.len())]),
                4 => words.insert(at, words[other]),
                _ => words[at] = vocabulary[random.random_range(0..vocabulary.len())],
            }
        }
        let text = words.join(" ");
        let parsed =
            std::panic::catch_unwind(|| parse(&text).map(drop)).unwrap_or_else(|_| panic!("seed {seed}: {text}"));
        if let Err(error) = parsed {
            assert!(error.position.is_none_or(|at| at as usize <= text.chars().count() + 1), "{text}: {error:?}");
        }
    }
}
