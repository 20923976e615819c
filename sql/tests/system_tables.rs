//! Lookups in system tables: they return the rows of a full build, and their work does not grow with the catalog.

use std::sync::Arc;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::{BoxFuture, pending};
use quorate_sql::error::Error;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::{Environment, Execution, Session, Timer};
use quorate_sql::value::{Row, Value};
use quorate_sql::virtual_tables::{VirtualTable, rows_built};

struct NoopTimer;

impl Timer for NoopTimer {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration < Duration::from_secs(1) { Box::pin(async {}) } else { Box::pin(pending()) }
    }
}

async fn try_run(session: &mut Session, sql: &str) -> Result<Vec<Row>, Error> {
    let (mut script, mut rows) = (session.script(sql)?, Vec::new());
    while let Some(execution) = script.next(session).await? {
        if let Execution::Rows(mut stream) = execution {
            while let Some(batch) = stream.next(session, usize::MAX).await? {
                rows.extend(batch);
            }
        }
    }
    Ok(rows)
}

fn run(session: &mut Session, sql: &str) -> Vec<Row> {
    block_on(try_run(session, sql)).unwrap_or_else(|error| panic!("{sql}: {error:?}"))
}

fn assert_all_succeed(session: &mut Session, queries: impl Iterator<Item = String>) {
    let failure = |sql: String| block_on(try_run(session, &sql)).err().map(|error| format!("{sql}: {error:?}"));
    let failures: Vec<String> = queries.filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The rows of a query, and the number of system rows that were built for it.
fn measure(session: &mut Session, sql: &str) -> (Vec<Row>, usize) {
    let before = rows_built();
    (run(session, sql), rows_built() - before)
}

/// Has every kind of object and reference, and equal names in two schemas.
fn session() -> Session {
    let environment = Environment {
        timer: Arc::new(NoopTimer),
        process_id: 1,
        startup_parameters: Vec::new(),
        work_memory: 64 << 20,
        scratch: Arc::default(),
    };
    let mut session = Session::new(Arc::new(MemoryDatabase::new()), "ann".to_owned(), "test".to_owned(), environment)
        .expect("a session");
    for statement in [
        "create schema other",
        "create sequence other.counter",
        "create table parent (id int primary key, code text unique)",
        "create table my_table (id serial primary key, gone int, parent int references parent, n int default 1
            check (n > 0), code text references parent (code), up int references my_table, u int unique)",
        "alter table my_table drop column gone",
        "create index my_index on my_table (n, lower(code))",
        "create table other.my_table (id int generated always as identity primary key,
            n bigint default nextval('other.counter'), t int references public.my_table)",
        "create table other.tables (a int)",
        "create unique index plain on other.tables (a)",
        "create table \"Odd é.%\" (a int references other.tables (a))",
        "comment on schema public is 'a'; comment on schema other is 'b'; comment on table my_table is 'c'",
        "comment on column my_table.n is 'd'; comment on index my_index is 'e'",
        "comment on constraint my_table_pkey on my_table is 'f'; comment on sequence other.counter is 'g'",
        "create type mood as enum ('a', 'b'); create type other.mood as (a int, b mood); create extension citext",
        "create domain other.positive as int default 1 check (value > 0); comment on type mood is 'h'",
        "create table typed (a mood[] default '{a}', b other.positive, c other.mood)",
        "create view my_view as select id, code from parent; create view other.my_view as select id from my_view",
        "create materialized view other.stored as select id from parent with no data",
        "create function my_function(a int) returns int language sql as 'select a'",
        "create function other.keep() returns trigger language plpgsql as 'begin return new; end'",
        "create trigger keep before insert or update on other.tables for each row execute function other.keep()",
        "create policy positive on other.tables using (a > 0)",
        "comment on view my_view is 'i'; comment on function my_function is 'j'",
        "comment on trigger keep on other.tables is 'k'; comment on policy positive on other.tables is 'l'",
        "create table parted (a int primary key) partition by list (a)",
        "create table other.part partition of parted for values in (1)",
        "create publication listed for table parent; create publication whole for tables in schema other",
        "insert into parent values (1, 'a'); insert into my_table (parent) values (1)",
        "select lo_create(70000); comment on large object 70000 is 'm'",
        "analyze",
    ] {
        run(&mut session, statement);
    }
    session
}

fn add_tables(session: &mut Session, numbers: std::ops::Range<u32>) {
    for n in numbers {
        let columns = format!("id serial primary key, up int references my_t{n}, n int default 1 check (n > 0)");
        run(session, &format!("create table my_t{n} ({columns}); comment on table my_t{n} is 'filler'"));
    }
}

fn literal(value: &Value) -> String {
    value.as_str().map_or_else(|| value.as_i64().expect("text or a number").to_string(), |text| format!("'{text}'"))
}

#[test]
fn every_lookup_returns_the_rows_of_a_filtered_full_build() {
    let (session, mut checked) = (&mut session(), 0);
    for name in run(session, "select table_schema, table_name from information_schema.tables") {
        let (schema, name) = (name[0].as_str().unwrap(), name[1].as_str().unwrap());
        let Some(table) = VirtualTable::find(Some(schema), name) else { continue };
        for (at, (column, _)) in table.columns().into_iter().enumerate().filter(|(at, _)| table.is_lookup_column(*at)) {
            let all = run(session, &format!("select * from {schema}.{name}"));
            let mut values: Vec<Value> = all.iter().map(|row| row[at].clone()).filter(|it| !it.is_null()).collect();
            assert!(!values.is_empty(), "{name}.{column} has no value to look up");
            let missing = if values[0].as_str().is_some() { Value::text("missing") } else { Value::Oid(999_999) };
            values.push(missing.clone());
            values.sort();
            values.dedup();
            for value in &values {
                let sql = format!("select * from {schema}.{name} where {column} = {}", literal(value));
                let (rows, built) = measure(session, &sql);
                assert_eq!(rows, Vec::from_iter(all.iter().filter(|row| row[at] == *value).cloned()), "{sql}");
                // The two system schemas are always built.
                assert!(*value != missing || built == 0 || (built == 2 && all.len() == 4), "{sql} built {built} rows");
            }
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} lookup columns");
}

#[test]
fn every_form_of_condition_returns_what_it_does_without_a_lookup() {
    let session = &mut session();
    let (lookups, scans) = (
        [
            "oid = 'my_table'::regclass",
            "'my_index'::regclass::int = oid",
            "oid = 'other.counter'::regclass::bigint",
            "oid::regclass = 'pg_class'::regclass",
            "oid::int = 'parent_pkey'::regclass::int",
            "oid::bigint in (-1, 5000000000, 'parent'::regclass::bigint)",
            "oid = to_regclass('missing')",
            "oid = any (array['parent'::regclass, null, 'parent'::regclass])",
            "oid in (select conrelid from pg_constraint where conname = 'my_table_pkey')",
            "relname = 'my_table'::varchar(20)",
            "relname::text = lower('MY_TABLE')",
            "relname::varchar = 'pg_class'",
            "relname in ('parent', null, 'plain', 'parent')",
            "relname = any ('{parent,my_index}'::text[])",
            "relname = 'parent' or (oid = 'my_index'::regclass and relkind = 'i')",
            "relnamespace = 'other'::regnamespace",
            "relname like 'my_table'",
            "relname like 'my\\_t%key'",
            "relname like 'Odd __\\%'",
            "relname ~ '^(my_table)$'",
            "relname ~ '^(my.*)$'",
            "relname ~ '^par.nt'",
            "relname ~ '^(Odd é\\.%)$'",
        ],
        [
            "relname::varchar(2) = 'my'",
            "relname = 'parent  '::char(8)",
            "oid::regclass::text = 'other.my_table'",
            "relname = 'parent' or relkind = 'S'",
            "relname not in ('parent')",
            "relname <> all ('{parent}')",
            "relname = relname",
            "relname like '%table'",
            "relname ilike 'PARENT'",
            "relname ~ '^parent|index'",
            "relname ~ '^(parent)|(plain)$'",
            "relname ~ '^parentx?'",
            "relname ~ '^\\w+_index$'",
            "relname ~* '^PARENT$'",
            "relkind = 'x' and oid = (current_user || '_missing')::regclass",
        ],
    );
    assert_all_succeed(session, lookups.iter().chain(&scans).map(|it| format!("select from pg_class where {it}")));
    for condition in lookups.into_iter().chain(scans) {
        let (rows, built) = measure(session, &format!("select oid from pg_class where {condition}"));
        let opaque = format!("select oid from pg_class where case when {condition} then true end");
        let (expected, all) = measure(session, &opaque);
        assert_eq!(rows, expected, "{condition}");
        assert!(all > 100 && (built < 30 || scans.contains(&condition)), "{condition} built {built} of {all} rows");
    }
}

/// Queries about one table in the shapes that tools and ORMs use. `$oid` is replaced by the table's OID.
const ONE_TABLE_QUERIES: &[&str] = &[
    "select column_name, column_default from information_schema.columns
     where table_schema = 'public' and table_name = 'my_table' order by ordinal_position",
    "select a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin, d.adrelid)
     from pg_attribute a join pg_class c on c.oid = a.attrelid join pg_namespace n on n.oid = c.relnamespace
     left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
     where c.relname = 'my_table' and n.nspname = 'public' and a.attnum > 0 and not a.attisdropped order by a.attnum",
    // psql
    "select c.oid, n.nspname from pg_class c left join pg_namespace n on n.oid = c.relnamespace
     where c.relname operator(pg_catalog.~) '^(my_table)$' collate pg_catalog.default and pg_table_is_visible(c.oid)",
    "select c.relchecks, tc.reloptions, am.amname from pg_class c left join pg_class tc on c.reltoastrelid = tc.oid
     left join pg_am am on c.relam = am.oid where c.oid = '$oid'",
    "select a.attname, (select pg_get_expr(d.adbin, d.adrelid, true) from pg_attrdef d
        where d.adrelid = a.attrelid and d.adnum = a.attnum and a.atthasdef),
     (select c.collname from pg_collation c, pg_type t
        where c.oid = a.attcollation and t.oid = a.atttypid and a.attcollation <> t.typcollation)
     from pg_attribute a where a.attrelid = '$oid' and a.attnum > 0 order by a.attnum",
    "select c2.relname, pg_get_constraintdef(con.oid, true) from pg_class c, pg_class c2, pg_index i
     left join pg_constraint con on conrelid = i.indrelid and conindid = i.indexrelid and contype in ('p', 'u', 'x')
     where c.oid = '$oid' and c.oid = i.indrelid and i.indexrelid = c2.oid order by 1",
    "select conname from pg_constraint where contype = 'f' and conparentid = 0
     and confrelid in (select pg_partition_ancestors('$oid') union all values ('$oid'::regclass)) order by 1",
    // Django
    "select a.attname, not (a.attnotnull or (t.typtype = 'd' and t.typnotnull)), pg_get_expr(ad.adbin, ad.adrelid),
        collname, col_description(a.attrelid, a.attnum)
     from pg_attribute a left join pg_attrdef ad on a.attrelid = ad.adrelid and a.attnum = ad.adnum
     left join pg_collation co on a.attcollation = co.oid join pg_type t on a.atttypid = t.oid
     join pg_class c on a.attrelid = c.oid join pg_namespace n on c.relnamespace = n.oid
     where c.relkind in ('f', 'm', 'p', 'r', 'v') and c.relname = 'my_table'
     and n.nspname not in ('pg_catalog', 'pg_toast') and pg_table_is_visible(c.oid) order by 1",
    "select s.relname, a.attname from pg_class s
     join pg_depend d on d.objid = s.oid and d.classid = 'pg_class'::regclass and d.refclassid = 'pg_class'::regclass
     join pg_attribute a on d.refobjid = a.attrelid and d.refobjsubid = a.attnum
     join pg_class tbl on tbl.oid = d.refobjid and tbl.relname = 'my_table' and pg_table_is_visible(tbl.oid)
     where s.relkind = 'S'",
    "select c.conname, array(select attname from unnest(c.conkey) with ordinality cols(colid, arridx)
        join pg_attribute ca on cols.colid = ca.attnum where ca.attrelid = c.conrelid order by cols.arridx),
     (select fkc.relname || '.' || fka.attname from pg_attribute fka join pg_class fkc on fka.attrelid = fkc.oid
        where fka.attrelid = c.confrelid and fka.attnum = c.confkey[1])
     from pg_constraint c join pg_class cl on c.conrelid = cl.oid
     where cl.relname = 'my_table' and pg_table_is_visible(cl.oid) order by 1",
    "select c2.relname, attr.attname from (select *, unnest(i.indkey) as key from pg_index i) idx
     left join pg_class c on idx.indrelid = c.oid left join pg_class c2 on idx.indexrelid = c2.oid
     left join pg_am am on c2.relam = am.oid
     left join pg_attribute attr on attr.attrelid = c.oid and attr.attnum = idx.key
     where c.relname = 'my_table' and pg_table_is_visible(c.oid) order by 1, 2",
    "select a1.attname, c2.relname, a2.attname from pg_constraint con left join pg_class c1 on con.conrelid = c1.oid
     left join pg_class c2 on con.confrelid = c2.oid
     left join pg_attribute a1 on c1.oid = a1.attrelid and a1.attnum = con.conkey[1]
     left join pg_attribute a2 on c2.oid = a2.attrelid and a2.attnum = con.confkey[1]
     where c1.relname = 'my_table' and con.contype = 'f' and c1.relnamespace = c2.relnamespace order by 1",
    // Rails
    "select distinct i.relname, d.indkey, obj_description(i.oid, 'pg_class') from pg_class t
     join pg_index d on t.oid = d.indrelid join pg_class i on d.indexrelid = i.oid
     left join pg_namespace n on n.oid = t.relnamespace where i.relkind in ('i', 'I') and d.indisprimary = 'f'
     and t.relname = 'my_table' and n.nspname = any (current_schemas(false)) order by i.relname",
    "select attr.attname, nsp.nspname, seq.relname
     from pg_class seq, pg_attribute attr, pg_depend dep, pg_constraint cons, pg_namespace nsp
     where seq.oid = dep.objid and seq.relkind = 'S' and attr.attrelid = dep.refobjid and attr.attnum = dep.refobjsubid
     and attr.attrelid = cons.conrelid and attr.attnum = cons.conkey[1] and seq.relnamespace = nsp.oid
     and cons.contype = 'p' and dep.classid = 'pg_class'::regclass and dep.refobjid = '\"my_table\"'::regclass",
    "select t2.oid::regclass::text, a1.attname, a2.attname from pg_constraint c join pg_class t1 on c.conrelid = t1.oid
     join pg_class t2 on c.confrelid = t2.oid join pg_attribute a1 on a1.attnum = c.conkey[1] and a1.attrelid = t1.oid
     join pg_attribute a2 on a2.attnum = c.confkey[1] and a2.attrelid = t2.oid
     join pg_namespace t3 on c.connamespace = t3.oid
     where c.contype = 'f' and t1.relname = 'my_table' and t3.nspname = any (current_schemas(false)) order by 2",
    // SQLAlchemy
    "select a.attname, d.description, (select s.seqstart from pg_sequence s where a.attidentity != ''
        and s.seqrelid = pg_get_serial_sequence(a.attrelid::regclass::text, a.attname)::regclass::oid)
     from pg_class c left join pg_attribute a on c.oid = a.attrelid and a.attnum > 0 and not a.attisdropped
     left join pg_description d on d.objoid = a.attrelid and d.objsubid = a.attnum
     join pg_namespace n on n.oid = c.relnamespace where c.relkind = any (array['r', 'p'])
     and n.nspname != 'pg_catalog' and c.relname in ('my_table'::varchar) order by n.nspname, a.attnum",
    "select i.indexrelid, cols.names from pg_index i join pg_class c on i.indexrelid = c.oid
     left join (select idx.indexrelid, array_agg(a.attname order by a.attnum) as names
        from (select indexrelid, indrelid, unnest(indkey) as attnum from pg_index where indrelid in ($oid)) idx
        left join pg_attribute a on a.attnum = idx.attnum and a.attrelid = idx.indrelid
        where idx.indrelid in ($oid) group by idx.indexrelid) cols on i.indexrelid = cols.indexrelid
     where i.indrelid in ($oid) order by 1",
    // JDBC
    "select * from (select c.relname, a.attname, row_number() over (partition by a.attrelid order by a.attnum) as num,
        pg_get_expr(def.adbin, def.adrelid), dsc.description, t.typtype
     from pg_namespace n join pg_class c on c.relnamespace = n.oid join pg_attribute a on a.attrelid = c.oid
     join pg_type t on a.atttypid = t.oid left join pg_attrdef def on a.attrelid = def.adrelid and a.attnum = def.adnum
     left join pg_description dsc on c.oid = dsc.objoid and a.attnum = dsc.objsubid
     left join pg_class dc on dc.oid = dsc.classoid and dc.relname = 'pg_class'
     left join pg_namespace dn on dc.relnamespace = dn.oid and dn.nspname = 'pg_catalog'
     where c.relkind in ('r', 'p', 'v') and a.attnum > 0 and n.nspname like 'public' and c.relname like 'my_table') c
     where attname like '%' order by num",
    "select pkc.relname, pka.attname, fka.attname, pkic.relname from pg_namespace pkn, pg_class pkc, pg_attribute pka,
        pg_namespace fkn, pg_class fkc, pg_attribute fka, pg_constraint con, generate_series(1, 32) pos(n),
        pg_class pkic
     where pkn.oid = pkc.relnamespace and pkc.oid = pka.attrelid and pka.attnum = con.confkey[pos.n]
     and con.confrelid = pkc.oid and fkn.oid = fkc.relnamespace and fkc.oid = fka.attrelid
     and fka.attnum = con.conkey[pos.n] and con.conrelid = fkc.oid and con.contype = 'f'
     and pkic.relkind = 'i' and pkic.oid = con.conindid and fkn.nspname = 'public' and fkc.relname = 'my_table'
     order by 1, 2, 3",
    // Portable tools
    "select kcu.column_name, ccu.table_name from information_schema.table_constraints tc
     join information_schema.key_column_usage kcu using (constraint_schema, constraint_name)
     join information_schema.constraint_column_usage ccu on ccu.constraint_name = tc.constraint_name
     where tc.constraint_type = 'FOREIGN KEY' and tc.table_schema = 'public' and tc.table_name = 'my_table' order by 1",
    "select relname from pg_class c where relname = 'my_table'
     and exists (select from pg_index i where i.indrelid = c.oid and i.indisprimary)
     and not exists (select from pg_constraint k where k.confrelid = c.oid and k.contype = 'x')",
];

#[test]
fn a_query_about_one_table_builds_no_more_rows_beside_many_tables() {
    let session = &mut session();
    let oid = literal(&run(session, "select 'my_table'::regclass::oid")[0][0]);
    let queries: Vec<String> = ONE_TABLE_QUERIES.iter().map(|sql| sql.replace("$oid", &oid)).collect();
    assert_all_succeed(session, queries.iter().cloned());
    add_tables(session, 0..10);
    let few: Vec<_> = queries.iter().map(|sql| measure(session, sql)).collect();
    // Enough objects to change the optimizer's estimates.
    add_tables(session, 10..600);
    let mut failures = Vec::new();
    for (sql, (expected, before)) in queries.iter().zip(few) {
        // The comment keeps the cached plan from being used.
        let (rows, built) = measure(session, &format!("{sql} -- again"));
        assert!(!rows.is_empty(), "{sql}");
        assert_eq!(rows, expected, "{sql}");
        if built > before || built > 400 {
            failures.push(format!("{before} rows beside 10 tables, {built} beside 600: {sql}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_query_about_all_tables_builds_each_row_a_few_times_at_most() {
    let session = &mut session();
    add_tables(session, 0..100);
    let all = run(session, "select from pg_class").len();
    for condition in
        ["i.relnamespace = c.relnamespace", "i.relkind = c.relkind and i.relname like 'my%'", "i.oid = c.oid"]
    {
        let sql = format!(
            "select (select max(i.relnatts) from pg_class i where {condition} and i.oid <= c.oid) from pg_class c"
        );
        let built = measure(session, &sql).1;
        assert!(built < 5 * all, "{condition}: {built} rows built of {all}");
    }
}
