//! Schema objects that predate a correction of their results: before, during and after an upgrade.

use std::sync::Arc;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::{BoxFuture, pending};
use quorate_sql::catalog::OutdatedKind;
use quorate_sql::error::{Error, SqlState};
use quorate_sql::exec::Build;
use quorate_sql::format::to_text;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::{Environment, Execution, Session, Timer};

/// A zero with 40 decimal places, which level 2 takes for greater than 0.
const LONG_ZERO: &str = "(0 / 100.0) * (5 / 100.0)";

/// Short pauses end at once, and timeouts never.
struct NoopTimer;

impl Timer for NoopTimer {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration < Duration::from_secs(1) { Box::pin(async {}) } else { Box::pin(pending()) }
    }
}

struct Client {
    database: MemoryDatabase,
    session: Session,
}

impl Client {
    fn at_level(level: u32) -> Client {
        let database = MemoryDatabase::new();
        database.set_feature_level(level);
        let environment = Environment {
            timer: Arc::new(NoopTimer),
            process_id: 1,
            startup_parameters: Vec::new(),
            work_memory: 64 << 20,
            scratch: Arc::default(),
        };
        let session = Session::new(Arc::new(database.clone()), "ann".into(), "test".into(), environment).unwrap();
        Client { database, session }
    }

    /// The values of all rows, separated by commas.
    fn try_run(&mut self, sql: &str) -> Result<String, Error> {
        let session = &mut self.session;
        block_on(async {
            let (mut script, mut values) = (session.script(sql)?, Vec::new());
            while let Some(execution) = script.next(session).await? {
                let Execution::Rows(mut stream) = execution else { continue };
                while let Some(rows) = stream.next(session, usize::MAX).await? {
                    values.extend(rows.iter().flatten().map(|value| to_text(value, session.format_settings())));
                }
            }
            Ok(values.join(","))
        })
    }

    fn run(&mut self, sql: &str) -> String {
        self.try_run(sql).unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    fn refused(&mut self, sql: &str) -> SqlState {
        self.try_run(sql).expect_err(sql).code
    }

    fn outdated(&mut self) -> String {
        self.run("select name from quorate_outdated_objects order by name")
    }

    /// The number of entries of each index, all of which must match their tables.
    fn entries(&mut self) -> Vec<u64> {
        let reports = block_on(self.session.verify_indexes(&drop)).unwrap();
        assert!(reports.iter().all(|report| report.missing + report.surplus == 0), "{reports:?}");
        reports.iter().map(|report| report.entries).collect()
    }

    fn begin_rebuild(&mut self, name: &str) -> Option<Build> {
        let object = self.session.outdated_objects().into_iter().find(|object| object.name == name).unwrap();
        let OutdatedKind::Index(index) = object.kind else { panic!("{object:?}") };
        block_on(self.session.begin_rebuild(index)).unwrap()
    }

    fn finish(&mut self, build: Build) -> Result<bool, SqlState> {
        block_on(self.session.resume_build(build)).map_err(|error| error.code)
    }
}

#[test]
fn an_outdated_index_keeps_its_results_and_answers_no_query_until_it_is_rebuilt() {
    let mut client = Client::at_level(2);
    client.run("create table t (id int primary key, v numeric); create index zeros on t (v) where v = 0");
    client.run(&format!("insert into t values (1, 0), (2, {LONG_ZERO}), (3, {LONG_ZERO}), (4, 1)"));
    let query = "select id from t where v = 0 order by id";
    assert_eq!(client.entries(), [1], "the entries that a binary of level 2 would write");
    assert_eq!(client.run(query), "1,2,3");
    assert_eq!(client.begin_rebuild("zeros"), None, "older binaries may still write");
    client.run("reindex index zeros");
    assert_eq!(client.entries(), [1]);

    client.database.set_feature_level(3);
    client.run(&format!("insert into t values (5, {LONG_ZERO})"));
    assert_eq!((client.entries(), client.run(query)), (vec![1], "1,2,3,5".to_owned()));
    let build = client.begin_rebuild("zeros").unwrap();
    assert_eq!(client.begin_rebuild("zeros"), None, "one rebuild at a time");
    client.run(&format!("delete from t where id = 2; update t set v = {LONG_ZERO} where id = 4"));
    assert_eq!(client.finish(build), Ok(true));

    assert_eq!((client.entries(), client.run(query)), (vec![4], "1,3,4,5".to_owned()));
    assert!(client.run(&format!("explain {query}")).contains("zeros"));
    assert_eq!(client.run("select indexname from pg_indexes where tablename = 't' order by 1"), "t_pkey,zeros");
    assert_eq!(client.outdated(), "");
}

#[test]
fn indexes_on_ranges_keep_their_entries_until_they_are_rebuilt_at_level_5() {
    let mut client = Client::at_level(4);
    client.run("create table t (r int4range, s int4range, constraint apart exclude using gist (r with &&))");
    client.run("create index spans on t using gist (s)");
    client.run("insert into t select r, r from generate_series(2, 1200, 2) i, int4range(i, i + 2) r");
    client.database.set_feature_level(5);
    for is_rebuilt in [false, true] {
        assert_eq!(client.entries(), [600, if is_rebuilt { 600 } else { 0 }]);
        assert_eq!(client.refused("insert into t values ('[7,8)')"), SqlState::new("23P01"));
        for (column, index) in [("r", "apart"), ("s", "spans")] {
            let query = format!("select count(*) from t where {column} && '[7,9)'");
            assert_eq!(client.run(&query), "2");
            assert_eq!(client.run(&format!("explain {query}")).contains(index), is_rebuilt, "{query}");
        }
        client.run("reindex index concurrently apart");
        client.run("reindex index concurrently spans");
    }
    assert_eq!(client.run("select indexname from pg_indexes where tablename = 't' order by 1"), "apart,spans");
}

#[test]
fn an_index_on_ranges_from_level_4_matches_a_new_one_of_a_partition() {
    let mut client = Client::at_level(4);
    client.run("create table p (n int, r int4range) partition by list (n); create index on p using gist (r)");
    client.database.set_feature_level(5);
    client.run("create table c (n int, r int4range); create index own on c using gist (r)");
    client.run("alter table p attach partition c for values in (1); create table d partition of p default");
    assert_eq!(client.run("select indexname from pg_indexes where tablename = 'c'"), "own");
    assert!(client.run("explain select * from d where r @> 1").contains("d_r_idx"));
}

#[test]
fn a_stored_cast_to_the_row_type_of_a_parent_needs_level_5() {
    let mut client = Client::at_level(4);
    client.run("create table p (n int); create table c () inherits (p)");
    client.run("create function twice(p) returns int language sql as 'select $1.n * 2'");
    let view = "create view v as select twice(c) from c";
    assert_eq!(client.refused(view), SqlState::FEATURE_NOT_SUPPORTED);
    client.database.set_feature_level(5);
    client.run(view);
}

#[test]
fn an_index_on_a_product_keeps_38_digits_until_it_is_rebuilt() {
    let mut client = Client::at_level(2);
    client.run("create table t (id int primary key, a numeric); create unique index squares on t ((a * a))");
    client.run("insert into t values (1, 1 / 3.0), (2, 2 / 3.0), (3, 7)");
    let overflowing = "insert into t values (5, 1e30)";
    assert_eq!(
        client.refused(overflowing),
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        "an older binary could not delete it"
    );

    client.database.set_feature_level(3);
    client.run("delete from t where id = 2");
    let query = "select id from t where a * a = 0.1111111111111111111088888888888888888889";
    assert_eq!((client.entries(), client.run(query), client.outdated()), (vec![2], "1".into(), "squares".into()));
    let build = client.begin_rebuild("squares").unwrap();
    assert_eq!(client.finish(build), Ok(true));
    client.run(overflowing);
    assert_eq!((client.entries(), client.run(query), client.outdated()), (vec![3], "1".into(), String::new()));
    assert!(client.run(&format!("explain {query}")).contains("squares"));
}

#[test]
fn long_products_are_rounded_wherever_they_are_stored_before_finalizing() {
    let mut client = Client::at_level(2);
    let (product, rounded) = ("(1 / 3.0) * (1 / 3.0)", "0.11111111111111111110888888888888888889");
    client.run("create table t (a numeric unique, b numeric, square numeric generated always as (b * b) stored)");
    let insert = format!("insert into t (a, b) values ({product}, 1 / 3.0) on conflict do nothing");
    client.run(&insert);
    client.run(&insert);
    client.run(&format!("alter table t add c numeric default {product}"));
    assert_eq!(client.run(&format!("select a = {rounded}, square = a, c = a from t")), "t,t,t");
    let too_long = "alter table t add d numeric default 1e30 * 1e30";
    assert_eq!(client.refused(too_long), SqlState::FEATURE_NOT_SUPPORTED);
}

#[test]
fn an_index_with_a_literal_that_was_a_double_keeps_its_key_type() {
    let mut client = Client::at_level(2);
    // As the release of level 2 ran it.
    let create = "create table t (a numeric); create index huge on t ((a * 1e300)); insert into t values (1), (2)";
    quorate_sql::corrections::Semantics::of_level(2).apply(|| client.run(create));
    client.database.set_feature_level(3);
    client.run("delete from t where a = 1; reindex index huge; insert into t values (3)");
    assert_eq!((client.entries(), client.run("select a from t where a * 1e300 > 2e300")), (vec![2], "3".into()));
}

#[test]
fn a_unique_index_that_cannot_be_rebuilt_stays_in_force() {
    let mut client = Client::at_level(2);
    client.run("create table t (id int primary key, at timestamp, zone text)");
    client.run("create unique index instants on t ((at at time zone zone))");
    // The same instant, but not at level 2.
    client.run("insert into t values (1, '2012-06-01 12:00', 'MSK'), (2, '2012-06-01 08:00', 'UTC')");
    client.database.set_feature_level(3);
    let duplicate = "insert into t values (3, '2012-06-01 08:00', 'UTC')";
    let build = client.begin_rebuild("instants").unwrap();
    assert_eq!(client.refused(duplicate), SqlState::UNIQUE_VIOLATION);
    assert_eq!(client.finish(build), Err(SqlState::UNIQUE_VIOLATION));

    assert_eq!((client.entries(), client.outdated()), (vec![2], "instants".to_owned()));
    client.run(&format!("{duplicate} on conflict ((at at time zone zone)) do nothing"));
    assert_eq!(client.run("select count(*) from t where at at time zone zone = '2012-06-01 08:00+00'"), "2");
    assert_eq!(client.refused("reindex index instants"), SqlState::UNIQUE_VIOLATION);
    client.database.set_feature_level(4);
    client.run("delete from t where id = 2; reindex index instants");
    assert_eq!((client.entries(), client.outdated()), (vec![1], String::new()));
    assert_eq!(client.refused(duplicate), SqlState::UNIQUE_VIOLATION);
}

#[test]
fn ddl_during_a_rebuild_leaves_no_second_index() {
    for (ddl, indexes) in [
        ("drop index positive", ""),
        ("alter index positive rename to other", "other"),
        ("reindex table t", "positive"),
        ("truncate t", "positive"),
        ("alter table t alter id type bigint", "positive"),
    ] {
        let mut client = Client::at_level(2);
        client.run("create table t (id int, v numeric); create index positive on t (id) where v > 0");
        client.run(&format!("insert into t values (1, {LONG_ZERO})"));
        client.database.set_feature_level(3);
        let build = client.begin_rebuild("positive").unwrap();
        client.run(ddl);
        // It fails if the statement has left nothing to rebuild.
        let _ = client.finish(build);
        assert_eq!(client.run("select indexname from pg_indexes where tablename = 't'"), indexes, "{ddl}");
        assert_eq!((client.entries().iter().sum::<u64>(), client.outdated()), (0, String::new()), "{ddl}");
        assert_eq!(block_on(client.session.index_builds()), Ok(Vec::new()), "{ddl}");
    }
}

const COLUMNS: &str = "id int primary key, v numeric, price numeric(10, 2), at timestamp, zone text";

/// Conditions over [`COLUMNS`], and whether a correction of level 3 may change their result.
const CONDITIONS: &[(&str, bool)] = &[
    ("v > 0", true),
    ("v > price", true),
    ("v in (1, 0)", true),
    ("v = any('{1,0}')", true),
    ("v is distinct from 0", true),
    ("nullif(v, 0) is null", true),
    ("case v when 0 then true end", true),
    ("scale(least(v, 0)) = 1", true),
    ("ceil(v) = 1", true),
    ("array_position(array[v], 0) = 1", true),
    ("(id / 100.0) * (price / 100.0) > 0", true),
    ("at at time zone 'MSK' > '2012-01-01 00:00+00'", true),
    ("timezone('cet', at) > '2012-01-01 00:00+00'", true),
    ("zone ~ '^\\w+$'", true),
    ("zone ~* 'k'", true),
    ("'UTC' ~ zone", true),
    ("zone ~ any('{a,b}')", true),
    ("substring(zone from 'a|ab') = 'a'", true),
    ("regexp_replace(zone, 'a*', '-', 'g') = '-'", true),
    ("zone ~ '^[A-Z]{3}(/[a-z_]+|\\.)?$'", false),
    ("regexp_replace(zone, '[^0-9]+', '', 'g') = '1'", false),
    ("v * v > 1", true),
    ("v + 1 > 1", true),
    ("round(v, 2) > 1", true),
    ("price * price * price * price > 1", true),
    ("price ^ 2 > 1", true),
    ("exp(price) > 1", true),
    ("zone::numeric > 1", true),
    ("v::real > 1", true),
    ("v > 1", false),
    ("v is null", false),
    ("price > 0", false),
    ("price * price - id > 0", false),
    ("round(v) = 0", false),
    ("v % 2 = 1", false),
    ("price / 3 > 1", false),
    ("round(price * 1.19, 2) + coalesce(price, 0) > 1", false),
    ("ceil(price) = 1", false),
    ("id > 0 and lower(zone) = 'utc'", false),
    ("at > '2012-01-01'", false),
    ("at at time zone 'UTC' > '2012-01-01 00:00+00'", false),
    ("at at time zone 'Europe/Moscow' > '2012-01-01 00:00+00'", false),
    ("at at time zone 'PDT' > '2012-01-01 00:00+00'", false),
];

#[test]
fn only_affected_objects_from_before_level_3_are_outdated() {
    for (level, (condition, is_affected)) in
        [2, 3].into_iter().flat_map(|level| CONDITIONS.iter().map(move |c| (level, c)))
    {
        let mut client = Client::at_level(level);
        client.run(&format!(
            "create table t ({COLUMNS}, constraint c check ({condition}),
                             g bool generated always as ({condition}) stored);
             create index k on t (({condition})); create index p on t (id) where {condition}; create index on t (v, g)"
        ));
        client.database.set_feature_level(4);
        assert_eq!(client.outdated(), if *is_affected && level == 2 { "c,g,k,p" } else { "" }, "{condition}");
    }
}

#[test]
fn affected_operations_are_not_pushed_down_to_older_binaries() {
    for level in [2, 3, 4] {
        let mut client = Client::at_level(level);
        client.run(&format!("create table t ({COLUMNS})"));
        for (condition, is_affected) in CONDITIONS {
            for query in [
                format!("select * from t where ({condition}) is true"),
                format!("select count(*) filter (where {condition}) from t"),
                format!("select count(*) from t group by {condition}"),
            ] {
                let plan = client.run(&format!("explain {query}"));
                // Level 3 may refuse a pattern that comes from a row.
                let first_level = if condition.ends_with("~ zone") { 4 } else { 2 + u32::from(*is_affected) };
                assert_eq!(plan.contains("(at the replicas)"), level >= first_level, "{query}: {plan}");
            }
        }
    }
}

/// Conditions that the time zone rules of level 4 change for [`WINTER_IN_VANCOUVER`].
const ZONE_CONDITIONS: [&str; 2] =
    ["at at time zone 'America/Vancouver' > '2026-12-15 16:30+00'", "at at time zone zone > '2026-12-15 16:30+00'"];
const WINTER_IN_VANCOUVER: &str = "insert into t (id, at, zone) values (1, '2026-12-15 09:00', 'America/Vancouver')";

#[test]
fn an_index_keeps_its_time_zone_rules_until_it_is_rebuilt() {
    for condition in ZONE_CONDITIONS {
        let mut client = Client::at_level(3);
        client.run(&format!("create table t ({COLUMNS}); create index late on t (id) where {condition}"));
        client.run(WINTER_IN_VANCOUVER);
        assert_eq!((client.entries().iter().sum::<u64>(), client.outdated()), (1, "late".to_owned()), "{condition}");
        let query = format!("select count(*) from t where {condition}");
        assert_eq!(client.run(&query), "0");
        assert!(!client.run(&format!("explain {query}")).contains("Filter (at the replicas)"), "{condition}");
        client.run("delete from t");
        assert_eq!(client.entries().iter().sum::<u64>(), 0);
        client.run(WINTER_IN_VANCOUVER);
        client.database.set_feature_level(4);
        let build = client.begin_rebuild("late").unwrap();
        client.finish(build).unwrap();
        assert_eq!((client.entries().iter().sum::<u64>(), client.outdated()), (0, String::new()), "{condition}");
    }
}

#[test]
fn below_level_3_only_what_older_binaries_read_alike_is_stored() {
    let mut client = Client::at_level(2);
    client.run("create table t (at timestamptz default '2012-06-01 12:00 MSK', day date default '(2020-01-02)')");
    let defaults = client.run("select column_default from information_schema.columns where table_name = 't'");
    assert_eq!(defaults, "'2012-06-01 08:00:00+00'::timestamp with time zone,'2020-01-02'::date");
    let rounded = "create table i (v interval default interval(0) '1.6 s')";
    assert_eq!(client.refused(rounded), SqlState::FEATURE_NOT_SUPPORTED);
    client.database.set_feature_level(3);
    assert_eq!(client.run(&format!("{rounded}; insert into i default values returning v")), "00:00:02");
}

#[test]
fn stored_literals_that_are_refused_today_keep_their_tables_writable() {
    let mut client = Client::at_level(2);
    let create = "create table t (id int, at time default '15:36:39 America/New_York' check (at < '23:59:60.5'));
                  create index on t (id) where at < '23:59:60.5'";
    assert_eq!(client.refused(create), SqlState::INVALID_DATETIME_FORMAT);
    // As the release of level 2 ran it.
    quorate_sql::corrections::Semantics::of_level(2).apply(|| client.run(create));
    client.database.set_feature_level(3);
    assert_eq!(client.run("insert into t (id) values (1) returning at"), "15:36:39");
    let build = client.begin_rebuild("t_id_idx").unwrap();
    assert_eq!((client.finish(build), client.entries()), (Ok(true), vec![1]));
}

#[test]
fn an_index_on_type_names_keeps_the_old_names_until_it_is_rebuilt() {
    let mut client = Client::at_level(2);
    client.run("create table t (name text); create index names on t ((name::regtype::text))");
    client.run("insert into t values ('char'), ('pg_catalog.integer')");
    client.database.set_feature_level(3);
    client.run("delete from t where name <> 'char'");
    let query = "select name from t where name::regtype::text = 'character'";
    assert_eq!(client.run(query), "char");
    let build = client.begin_rebuild("names").unwrap();
    assert_eq!((client.finish(build), client.entries(), client.run(query)), (Ok(true), vec![1], "char".to_owned()));
}

#[test]
fn indexes_on_regular_expressions_keep_the_old_matches_until_they_are_rebuilt() {
    let mut client = Client::at_level(2);
    client.run(
        r"create table t (id int primary key, name text);
          create unique index bare on t (regexp_replace(name, 'Mr|Mrs', ''));
          create index words on t (id) where name ~ 'Mrs\b'",
    );
    client.run("insert into t values (1, 'Mrs Smith'), (2, 'Mrs Jones'), (3, 'Mr Brown')");
    let bare = "select id from t where regexp_replace(name, 'Mr|Mrs', '') = ' Smith'";
    let words = r"select count(*) from t where name ~ 'Mrs\b'";
    assert_eq!((client.entries(), client.run(bare), client.run(words)), (vec![3, 2], "1".into(), "0".into()));

    client.database.set_feature_level(3);
    client.run("delete from t where id = 2; insert into t values (4, 'Mrs Green')");
    assert_eq!((client.entries(), client.outdated()), (vec![3, 2], "bare,words".to_owned()));
    for name in ["bare", "words"] {
        let build = client.begin_rebuild(name).unwrap();
        assert_eq!(client.finish(build), Ok(true));
    }
    assert_eq!((client.entries(), client.run(bare), client.outdated()), (vec![3, 0], "1".into(), String::new()));
    assert!(client.run(&format!("explain {bare}")).contains("bare"));
    assert_eq!(client.refused("insert into t values (5, 'Mr Smith')"), SqlState::UNIQUE_VIOLATION);
}

#[test]
fn stored_patterns_in_rust_syntax_keep_their_meaning() {
    let mut client = Client::at_level(2);
    client.run(
        r"create table t (name text check (name ~ '^[a-z]{1,300}$' and name ~ 'n\b'),
                         rest text generated always as (regexp_replace(name, '(?<first>.)', '')) stored)",
    );
    client.database.set_feature_level(3);
    assert_eq!(client.run("insert into t values ('ann') returning rest"), "nn");
    assert_eq!(client.refused("insert into t values ('4')"), SqlState::CHECK_VIOLATION);
}

#[test]
fn patterns_that_count_as_unchanged_match_alike_in_both_engines() {
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    let parts: Vec<&str> =
        r"a a b ä m . - & ~ ] [ [^ [a-m] ( ) (?: (?i) (a|b) | * + ? {2} {1, } ^ $ \ \\ \. \< \w \b \n"
            .split(' ')
            .collect();
    let (mut client, mut compared) = (Client::at_level(3), 0);
    for seed in 0..2000 {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let mut pick = |parts: &[&str]| -> String {
            (0..random.random_range(1..6)).map(|_| *parts.choose(&mut random).unwrap()).collect()
        };
        let (pattern, text) = (pick(&parts), pick(&["a", "a", "b", "ä", "m", "-", "&", "]", "\\", "<", "\n", "²"]));
        let test = format!("select '{text}' ~ '{pattern}'");
        let replace = format!("select regexp_replace('{text}', '{pattern}', '<\\&>', 'g')");
        for (uses_positions, query) in [(false, test), (true, replace)] {
            if quorate_sql::functions::regex_is_unchanged(&pattern, uses_positions) {
                let old = quorate_sql::corrections::Semantics::of_level(2).apply(|| client.run(&query));
                assert_eq!(client.run(&query), old, "{query}");
                compared += 1;
            }
        }
    }
    assert!(compared > 500, "{compared}");
}

#[test]
fn array_keys_and_stored_array_forms_wait_for_level_3() {
    let mut client = Client::at_level(2);
    client.run("create table t (id int primary key, a int[])");
    let statements = [
        "create table u (a int[] primary key)",
        "create index on t (a)",
        "create index on t ((array[id]))",
        "alter table t add unique (a)",
        "alter table t add check (a[1:1] <> '{}')",
        "alter table t add check (a @> '{1}')",
        "alter table t add check (a <> array[id, true]::int[])",
        "alter table t alter id type int[] using array[id]",
    ];
    for statement in statements {
        assert_eq!(client.refused(statement), SqlState::FEATURE_NOT_SUPPORTED, "{statement}");
    }
    client.database.set_feature_level(3);
    for statement in &statements[..7] {
        client.run(statement);
    }
}

#[test]
fn long_products_are_rounded_and_new_values_wait_for_level_3() {
    let mut client = Client::at_level(2);
    client.run("create table t (n numeric, a int[], v text)");
    let product = "insert into t (n) values ((1 / 30.0) * (1 / 30.0) * (1 / 3.0)) returning n";
    assert_eq!(client.run(product), "0.00037037037037037037029259259259259259260");
    let statements = [
        ("insert into t (n) values (1e50 + 1)", SqlState::FEATURE_NOT_SUPPORTED),
        ("insert into t (a) values ('[0:0]={1}')", SqlState::FEATURE_NOT_SUPPORTED),
        ("insert into t (v) values (repeat('x', 2000000))", SqlState::PROGRAM_LIMIT_EXCEEDED),
        ("alter table t add doc jsonb", SqlState::FEATURE_NOT_SUPPORTED),
        ("alter table t add word text collate \"de-x-icu\"", SqlState::FEATURE_NOT_SUPPORTED),
        ("create type mood as enum ('glad')", SqlState::FEATURE_NOT_SUPPORTED),
        ("create extension citext", SqlState::FEATURE_NOT_SUPPORTED),
    ];
    for (statement, code) in statements {
        assert_eq!(client.refused(statement), code, "{statement}");
    }
    client.database.set_feature_level(3);
    for (statement, _) in statements {
        client.run(statement);
    }
}

#[test]
fn an_index_on_substr_keeps_its_pattern_until_it_is_rebuilt() {
    let mut client = Client::at_level(3);
    client.run(
        "create table t (s text constraint c check (substr(s, '3') <> ''),
                         g text generated always as (substr(s, '3', '2')) stored);
         create unique index tails on t (substr(s, '3')); create index on t (substr(s, 3))",
    );
    assert_eq!(client.run("insert into t values ('ab3def'), ('abcd') returning g"), "3d,cd");
    assert_eq!(client.run("insert into t values ('xyz3') on conflict (substr(s, '3')) do nothing returning s"), "");
    let query = "select s from t where substr(s, '3') = '3def'";
    assert_eq!((client.run(query), client.outdated()), ("ab3def".into(), "c,g,tails".into()));
    assert_eq!(client.begin_rebuild("tails"), None, "older binaries may still write");

    client.database.set_feature_level(4);
    client.run("delete from t where s = 'abcd'");
    let build = client.begin_rebuild("tails").unwrap();
    assert_eq!(client.finish(build), Ok(true));
    client.run("insert into t values ('xyz3')");
    assert_eq!((client.entries(), client.run(query), client.outdated()), (vec![2, 2], "ab3def".into(), "c,g".into()));
}

#[test]
fn rust_patterns_reach_replicas_and_indexes_at_level_4() {
    let mut client = Client::at_level(2);
    client.run(r"create table t (s text); create index letters on t (s) where s ~ '\p{L}'");
    client.run("insert into t values ('a b'), ('1')");
    for (level, rebuilt) in [(3, Err(SqlState::INVALID_REGULAR_EXPRESSION)), (4, Ok(true))] {
        client.database.set_feature_level(level);
        for (syntax, pattern) in [("postgresql", r"b\z"), ("rust", r"a\b")] {
            client.run(&format!("set quorate.regex_syntax = {syntax}"));
            let query = format!("select s as level_{level} from t where s ~ '{pattern}'");
            assert_eq!(client.run(&query), "a b");
            assert_eq!(client.run(&format!("explain {query}")).contains("(at the replicas)"), level == 4, "{query}");
        }
        let build = client.begin_rebuild("letters").unwrap();
        assert_eq!((client.finish(build), client.entries()), (rebuilt, vec![1]));
    }
}

#[test]
fn nested_and_repeated_patterns_need_little_stack() {
    use quorate_sql::databases::Ctype;
    use quorate_sql::functions::regex_matches;

    let forms =
        [("(", ")"), ("(b|", ")*"), ("(?=", ")"), ("(?i:", ")"), ("[", "]"), ("", "*"), ("", "{1}"), ("b|", "")];
    let run = move || {
        for ((open, close), depth) in forms.into_iter().flat_map(|form| [80, 248, 2000].map(|depth| (form, depth))) {
            for end in ["", r"\z", r"(b?)\1"] {
                let pattern = format!("{}a{}{end}", open.repeat(depth), close.repeat(depth));
                if let Err(error) = regex_matches(Ctype::Ascii, "a", &pattern, false) {
                    assert_eq!(error.code, SqlState::INVALID_REGULAR_EXPRESSION, "{open}a{close}{end}, {depth} times");
                }
            }
        }
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(run).unwrap().join().unwrap();
}

#[test]
fn definitions_that_use_the_client_address_as_text_keep_working() {
    let mut client = Client::at_level(3);
    client.run(
        "create table t (a text default inet_client_addr(), b text default coalesce(inet_client_addr(), 'local'),
                         check (length(inet_server_addr()) > 0));
         create view old as select inet_client_addr() as address;
         create function g() returns setof text language plpgsql as 'begin return query select inet_client_addr(); end';
         create function f() returns text language plpgsql as $$begin return coalesce(inet_client_addr(), '-'); end$$",
    );
    client.database.set_feature_level(4);
    client.run(
        "alter table t add c inet default inet_client_addr();
         create view new as select inet_client_addr() as address;
         create view restored as select coalesce(inet_client_addr(), 'none'::text) as address",
    );
    assert_eq!(client.run("insert into t (a) values (upper(inet_client_addr())) returning b, f()"), "local,-");
    let types =
        "select pg_typeof(o.address)::text, pg_typeof(n.address)::text, r.address from old o, new n, restored r";
    assert_eq!(client.run(types), "text,inet,none");
    assert_eq!(client.run("select count(*) from g()"), "1");
}

#[test]
fn routines_and_copies_of_definitions_keep_the_patterns_of_substr() {
    let mut client = Client::at_level(3);
    client.run(
        "create function tail(s text) returns text immutable return substr(s, '2');
         create function f(s text) returns text immutable language plpgsql as 'begin return tail(s); end';
         create function g(s text) returns text immutable return substr(s, 'l+');
         create table t (s text check (substr(s, 'l+') <> '')); create index tails on t (f(s)) where f(s) <> '';
         create index on t (g(s))",
    );
    client.run("insert into t values ('a2b'), ('hello')");
    let query = "select s from t where f(s) = 'ello' and f(s) <> '' and g(s) = 'll'";
    assert_eq!((client.run(query), client.entries(), client.outdated()), ("hello".into(), vec![1, 2], "tails".into()));
    client.database.set_feature_level(4);
    let build = client.begin_rebuild("tails").unwrap();
    assert_eq!((client.finish(build), client.entries(), client.run(query)), (Ok(true), vec![2, 2], "hello".into()));
    client.run("create table u (like t including all)");
    let check = client.run("select pg_get_constraintdef(oid) from pg_constraint where conrelid = 'u'::regclass");
    assert!(check.contains("\"substring\"(s, 'l+'::text)"), "{check}");
}

#[test]
fn a_body_of_level_3_is_protected_by_refusals_and_pinned_after_the_upgrade() {
    let mut client = Client::at_level(3);
    client.run(
        "create type state as enum ('new', 'done'); create table t (g int, unused int, s state);
         insert into t values (1, 0, 'new'), (2, 0, 'done'), (2, 0, 'done');
         create function mine(owner int) returns bigint return (select count(*) from t where g = owner);
         create function exact(tag int) returns bigint return (select count(*) from t where g = exact.tag);
         create function waiting() returns setof t begin atomic select * from t where s = 'new'; end;
         create function wide(bigint) returns int return 1; create function caller() returns int return wide(1);
         set datestyle = dmy; create function day() returns date return date '01/02/2024'; set datestyle = mdy",
    );
    let changes = [
        "alter table t add owner int default 2",
        "alter table t rename g to h",
        "alter table t rename to u",
        "alter function exact rename to precise",
        "create function wide(int) returns int return 2",
    ];
    for change in changes {
        assert_eq!(client.refused(change), SqlState::FEATURE_NOT_SUPPORTED, "{change}");
    }
    client.run("alter table t add tag int default 5; alter table t rename unused to spare");
    client.run("alter type state rename value 'new' to 'open'");
    let query = "select mine(1), caller(), day(), * from waiting()";
    assert_eq!(client.run(query), "1,1,2024-02-01,1,0,open,5");

    client.database.set_feature_level(4);
    for change in changes {
        client.run(change);
    }
    assert_eq!(client.run(query), "1,1,2024-02-01,1,0,open,5,2");
    assert_eq!(client.run("select precise(2)"), "2");
}

#[test]
fn below_level_4_a_star_may_gain_a_column_whose_name_the_body_uses_otherwise() {
    let mut client = Client::at_level(3);
    client.run(
        "create table o (id int); create table u (id int, status text);
         insert into o values (1); insert into u values (1, 'open');
         create function listed() returns setof o begin atomic
             select o.* from o join u using (id) where u.status = 'open'; end;
         create function owned(owner int) returns setof o begin atomic select * from o where id = owner; end",
    );
    client.run("alter table o add status text default 'new'");
    assert_eq!(client.run("select status from listed()"), "new");
    assert_eq!(client.refused("alter table o add owner int"), SqlState::FEATURE_NOT_SUPPORTED);
}

#[test]
fn indexes_that_ignored_a_collation_are_rebuilt_at_level_5() {
    let mut client = Client::at_level(4);
    client.run("create function early(s text) returns bool language sql immutable as $$ select s < 'B' $$");
    client.run(r#"create function small(s text) returns text language sql immutable return lower(s collate "C")"#);
    client.run(r#"create table t (s text, w text collate "de-x-icu", check (lower(s collate "C") <> 'x'))"#);
    client.run(r#"create index written on t (lower(s collate "C")); create index passed on t (s) where early(w)"#);
    client.run("create index in_body on t (small(s)); create index unaffected on t (lower(s), lower(w), early(s))");
    client.run("insert into t values ('É', 'a'), ('é', 'A'), ('e', 'c')");
    let counts = |client: &mut Client| {
        [r#"lower(s collate "C") = 'é'"#, "early(w)", "small(s) = 'é'"]
            .map(|condition| client.run(&format!("select count(*) from t where {condition}")))
    };
    assert_eq!(client.outdated(), "in_body,passed,t_s_check,written");
    assert_eq!((counts(&mut client), client.entries()), (["1", "2", "1"].map(String::from), vec![3, 1, 3, 3]));
    client.database.set_feature_level(5);
    for name in ["written", "passed", "in_body"] {
        let build = client.begin_rebuild(name).unwrap();
        assert_eq!(client.finish(build), Ok(true));
    }
    let mut entries = client.entries();
    entries.sort_unstable();
    assert_eq!((counts(&mut client), entries), (["1", "2", "1"].map(String::from), vec![2, 3, 3, 3]));
    assert_eq!(client.outdated(), "t_s_check");
}

#[test]
fn an_index_that_ignored_the_icu_locale_is_rebuilt_at_level_5() {
    let mut client = Client::at_level(4);
    client.database.set_icu_locale("de-x-icu");
    client.run("create table t (s text); create index capitals on t (upper(s)); insert into t values ('straße')");
    let query = "select s from t where upper(s) = 'STRASSE'";
    assert_eq!((client.run(query), client.outdated()), ("straße".into(), "capitals".into()));
    client.database.set_feature_level(5);
    let build = client.begin_rebuild("capitals").unwrap();
    assert_eq!(client.finish(build), Ok(true));
    assert_eq!((client.run(query), client.entries()), ("straße".into(), vec![1]));
}

#[test]
fn columns_in_byte_order_from_level_4_keep_their_case_mapping_and_match_new_partitions() {
    let mut client = Client::at_level(4);
    client
        .run(r#"create table t (s text collate "C.utf8") partition by list (lower(s)); create index on t (lower(s))"#);
    client.database.set_feature_level(5);
    client.run(r#"create table t1 (s text collate "C.utf8"); alter table t attach partition t1 for values in ('é')"#);
    client.run("insert into t values ('É')");
    assert_eq!((client.run("select lower(s) from t where lower(s) = 'é'"), client.outdated()), ("é".into(), "".into()));
}

#[test]
fn reindex_table_concurrently_rebuilds_every_index_of_a_table_or_its_partitions() {
    let mut client = Client::at_level(4);
    client.run("create table t (id int primary key, s text); create table p (like t) partition by hash (id)");
    client.run(r#"create table "P 1" partition of p for values with (modulus 1, remainder 0)"#);
    for (table, name) in [("t", "a"), ("t", "b"), (r#""P 1""#, "c")] {
        client.run(&format!(r#"create index {name} on {table} (lower(s collate "C"))"#));
    }
    client.run("insert into t select g, 'É' || g from generate_series(1, 600) g; insert into p table t");
    client.database.set_feature_level(5);
    assert_eq!(client.refused("reindex table concurrently a"), SqlState::WRONG_OBJECT_TYPE);
    assert_eq!(client.refused("reindex table concurrently missing"), SqlState::UNDEFINED_TABLE);
    for (table, left) in [("t", "c"), ("p", "")] {
        client.run(&format!("reindex table concurrently {table}"));
        assert_eq!((client.outdated(), client.entries()), (left.to_owned(), vec![600; 3]));
    }
}

#[test]
fn new_kinds_of_objects_and_expressions_need_feature_level_5() {
    let mut client = Client::at_level(4);
    client.run("create type pair as (a int, b int)");
    let statements = [
        "create type span as range (subtype = uuid)",
        "create cast (text as jsonb) with inout as assignment",
        "create text search configuration own (copy = english)",
        "create text search dictionary own (template = simple)",
        "create table pairs of pair",
        "create view ranked as select rank(1) within group (order by n) from generate_series(1, 2) n",
        "create view identical as select row(1) *= row(1)",
    ];
    for statement in statements {
        assert_eq!(client.refused(statement), SqlState::FEATURE_NOT_SUPPORTED, "{statement}");
    }
    client.database.set_feature_level(5);
    for statement in statements {
        client.run(statement);
    }
}
