//! Generated statements over all functions of `pg_proc`, all operators and the extreme values of all types. Each must
//! return a result or a proper error, and check for cancellation while it computes.
//!
//! `QUORATE_STATEMENTS=N` or `FIRST..END` selects the seeds. Add the statements that a run finds to
//! `sql/testscripts/queries/edges`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Session;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// CI runs the seeds below the first number, and `make test-long` those from there to the second.
const STATEMENTS: u64 = 15_000;
const STATEMENTS_LONG: u64 = 50_000;
/// Many times the timeout: the machine may be slow.
const LIMIT: Duration = Duration::from_secs(10);

/// The most CPU time between two checks for cancellation.
const CANCEL_LATENCY_MAX: Duration = Duration::from_millis(100);

/// Each type with its values, between bars.
const TYPES: &[(&str, &str)] = &[
    ("boolean", "t|f"),
    ("smallint", "0|1|-1|2|32767|-32768"),
    ("integer", "0|1|-1|2|3|13|64|1000|-1000|1114112|2147483647|-2147483648"),
    ("bigint", "0|1|-1|7|4294967296|9223372036854775807|-9223372036854775808"),
    ("real", "0|-0|1.5|1e-45|3.4e38|NaN|Infinity|-Infinity"),
    ("double precision", "0|-0|0.5|-1|2|5e-324|1e18|1.7e308|-1.7e308|NaN|Infinity|-Infinity"),
    (
        "numeric",
        "0|1|-1|0.5|1.000001|10|1e-1000|1e1000|-99999999999999999999.99999999999999999999|9223372036854775808|NaN",
    ),
    (
        "text",
        r"| |a|é😀ß|a,b,,c|%_\|(a*)*b\1|[|g|%s %2$I %-9L|t|public|select|UTC|Asia/Tokyo|+99|year|epoch|week|microseconds|hex|base64|escape|UTF8|YYYY-MM-DD HH12:MI:SS.US TZ|FMDay DDth RM J IYYY|999G999D99S|FM0.9EEEE|RN|2024-02-30|{1,2}|1",
    ),
    ("bpchar", "|a |é"),
    ("character varying", "|ab"),
    ("name", "|t|quorate"),
    ("bytea", r"\x|\x00|\xff80|abc"),
    ("date", "2024-02-29|0001-01-01 BC|4713-01-01 BC|5874897-12-31|infinity|-infinity"),
    ("time without time zone", "00:00|24:00|23:59:59.999999"),
    ("timestamp without time zone", "2024-03-31 02:30|4713-01-01 BC|294276-12-31 23:59:59|infinity|-infinity"),
    ("timestamp with time zone", "2024-10-27 02:30+02|4713-01-02 BC|294276-12-30 23:59:59|infinity|-infinity"),
    (
        "interval",
        "0|1 us|1 mon -1 day|-1 day|178956970 years|-178956970 years|2147483647 days|-2147483648 days|2562047788 hours|-2562047788 hours",
    ),
    ("uuid", "00000000-0000-0000-0000-000000000000|ffffffff-ffff-ffff-ffff-ffffffffffff"),
    ("oid", "0|23|1000|1259|4294967295"),
    ("integer[]", "{}|{NULL}|{1,2,2}|{2147483647,NULL}"),
    ("text[]", "{}|{NULL}|{a,\"\"}"),
    ("numeric[]", "{}|{1.50,NaN}"),
];
const MODIFIED: &str = "numeric(1,0)|numeric(1000,1000)|varchar(1)|char(3)|time(0)|timestamp(0)|timestamptz(2)|regclass|regtype|\"char\"|interval[]";
const OPERATORS: &str =
    "+,-,*,/,%,^,||,&,|,#,<<,>>,=,<,>=,<>,~,~*,!~,LIKE,ILIKE,@>,<@,&&,AND,IS DISTINCT FROM,AT TIME ZONE";
/// They wait, or change the session.
const LEFT_OUT: &str = "^(pg_sleep|pg_advisory|pg_terminate|pg_cancel|set_config)";

/// `@` is any expression, `#` one of a type that is the same throughout the statement, `?` an integer, `§` a type, `$`
/// an aggregate, and `¤` a window function.
const SHAPES: &[&str] = &[
    "SELECT @",
    "SELECT @",
    "SELECT @ FROM t",
    "SELECT @ FROM t",
    "SELECT id FROM t WHERE # = #",
    "SELECT @ FROM t JOIN (SELECT 1) one ON true ORDER BY 1",
    "SELECT DISTINCT @ FROM t ORDER BY 1 DESC LIMIT ? OFFSET ?",
    "SELECT # FROM t EXCEPT SELECT # FROM t",
    "SELECT $ FROM t",
    "SELECT $, $ FROM t, (VALUES (1), (2)) two GROUP BY ROLLUP (@)",
    "SELECT $ OVER (ORDER BY # RANGE BETWEEN # PRECEDING AND CURRENT ROW) FROM t",
    "SELECT $ OVER (PARTITION BY @ ORDER BY id ROWS BETWEEN ? PRECEDING AND ? FOLLOWING) FROM t",
    "SELECT ¤ OVER (ORDER BY @) FROM t",
    "SELECT ¤ OVER (ORDER BY id GROUPS BETWEEN 1 FOLLOWING AND ? FOLLOWING) FROM t",
    "SELECT # IN (SELECT # FROM t), # > ALL (ARRAY[#]), (SELECT # WHERE id > 1) FROM t",
    "SELECT ARRAY(SELECT @ FROM t), (ARRAY[#, #])[?]",
    "SELECT coalesce(#, #), nullif(#, #), greatest(#, #), CASE # WHEN # THEN @ END FROM t",
    "SELECT (@)::§, -(#) FROM t",
    "SELECT * FROM generate_series(#, #, @) LIMIT 3",
    "SELECT unnest(@), generate_subscripts(@, ?) FROM t",
    "SELECT substring(@ FROM ? FOR ?), extract(week FROM @), overlay(# PLACING # FROM ?) FROM t",
];

struct Function {
    name: String,
    kind: String,
    arguments: Vec<String>,
    result: String,
}

struct Generator<'a> {
    functions: &'a [Function],
    random: StdRng,
    has_table: bool,
}

impl Generator<'_> {
    fn one_of<'t>(&mut self, list: &'t str, between: char) -> &'t str {
        Vec::from_iter(list.split(between)).choose(&mut self.random).unwrap()
    }

    fn any_type(&mut self) -> &'static str {
        TYPES.choose(&mut self.random).unwrap().0
    }

    fn call(&mut self, depth: u32, fits: impl Fn(&Function) -> bool) -> Option<String> {
        let fitting = Vec::from_iter(self.functions.iter().filter(|function| fits(function)));
        let Function { name, arguments, .. } = fitting.choose(&mut self.random)?;
        let (element, array) =
            *[("integer", "integer[]"), ("text", "text[]"), (self.any_type(), "numeric[]")].choose(&mut self.random)?;
        let arguments = arguments.iter().map(|ty| match ty.strip_prefix("any") {
            Some(rest) => self.of(if rest.ends_with("array") { array } else { element }, depth),
            None => self.of(ty, depth),
        });
        Some(format!("{name}({})", Vec::from_iter(arguments).join(", ")))
    }

    fn of(&mut self, ty: &str, depth: u32) -> String {
        let place = TYPES.iter().position(|(name, _)| *name == ty.replace("character", "bpchar") || *name == ty);
        let place = place.unwrap_or_else(|| self.random.random_range(0..TYPES.len()));
        let (ty, values) = TYPES[place];
        let made = match self.random.random_range(0..20) {
            0 => Some(format!("NULL::{ty}")),
            1..6 if self.has_table => Some(format!("c{place}")),
            6..10 if depth > 0 => self.call(depth - 1, |function| function.kind == "f" && function.result == ty),
            10 if depth > 0 => Some(format!("({})::{ty}", self.any(depth - 1))),
            _ => None,
        };
        made.unwrap_or_else(|| format!("'{}'::{ty}", self.one_of(values, '|')))
    }

    fn any(&mut self, depth: u32) -> String {
        let (ty, other) = (self.any_type(), self.any_type());
        match self.random.random_range(0..6) {
            0 => self.of(ty, depth),
            1 => format!("({} {} {})", self.of(ty, depth), self.one_of(OPERATORS, ','), self.of(ty, depth)),
            2 => format!("({} {} {})", self.of(ty, depth), self.one_of("+,-,*,/,<", ','), self.of(other, depth)),
            _ => self.call(depth, |function| function.kind == "f").unwrap(),
        }
    }

    fn statement(functions: &[Function], seed: u64) -> String {
        let mut random = StdRng::seed_from_u64(seed);
        let shape = SHAPES.choose(&mut random).unwrap();
        let mut this = Generator { functions, random, has_table: shape.contains("FROM t") };
        let (same, depth) = (this.any_type(), this.random.random_range(0..3));
        let parts = shape.chars().map(|letter| match letter {
            '@' => this.any(depth),
            '#' => this.of(same, depth),
            '?' => format!("({})", this.one_of("0|1|2|-1|2147483647|9223372036854775807|NULL", '|')),
            '§' if this.random.random() => this.any_type().to_owned(),
            '§' => this.one_of(MODIFIED, '|').to_owned(),
            '$' => this.call(depth, |function| function.kind == "a").unwrap(),
            '¤' => {
                let name = this.one_of("lag,lead,nth_value,ntile,first_value,last_value,percent_rank,cume_dist", ',');
                let arguments = [this.of(same, depth), this.of("integer", 0), this.of(same, 0)];
                let from = usize::from(name == "ntile");
                format!("{name}({})", arguments[from..this.random.random_range(from..=3)].join(", "))
            }
            other => other.to_string(),
        });
        parts.collect()
    }
}

async fn functions(session: &mut Session) -> Vec<Function> {
    let types = "array_to_string(ARRAY(SELECT format_type(t, NULL) FROM unnest(proargtypes) WITH ORDINALITY u (t, n) ORDER BY n), ',')";
    let sql = format!(
        "SELECT proname, prokind, {types}, format_type(prorettype, NULL) FROM pg_proc WHERE proname !~ '{LEFT_OUT}' \
         AND proname !~ '(recv|send|handler)$' AND 'cstring' NOT IN (format_type(prorettype, NULL), {types}) ORDER BY oid"
    );
    let rows = session.rows(&sql).await.unwrap().into_iter().map(|row| {
        let [name, kind, arguments, result] = Vec::from_iter(row.into_iter().flatten()).try_into().unwrap();
        Function { name, kind, arguments: arguments.split_terminator(',').map(str::to_owned).collect(), result }
    });
    rows.collect()
}

/// A table with a column of each type, and all their values.
async fn fill(session: &mut Session) {
    let columns =
        TYPES.iter().enumerate().map(|(place, (ty, _))| format!(", c{place} {}", ty.replace("bpchar", "char(2)")));
    session.batch(&format!("CREATE TABLE t (id int PRIMARY KEY{})", String::from_iter(columns))).await.unwrap();
    for id in 0..6 {
        let values = TYPES
            .iter()
            .map(|(_, values)| values.split('|').nth(id).map_or(", NULL".to_owned(), |value| format!(", '{value}'")));
        session.batch(&format!("INSERT INTO t VALUES ({id}{})", String::from_iter(values))).await.unwrap();
    }
}

/// The most CPU time that the instance spends on a statement after its cancellation. The statement is cancelled at
/// once, and then later each time, until it finishes first.
async fn cancel_latency(grid: &mut Grid, session: &mut Session, sql: &str) -> Duration {
    let (client, mut longest) = (&*session.client().await.unwrap(), Duration::ZERO);
    for cancel_delay in (0..).map(|step| Duration::from_millis(5) + CANCEL_LATENCY_MAX / 2 * step) {
        let mut running = std::pin::pin!(client.batch_execute(sql));
        if tokio::time::timeout(cancel_delay, &mut running).await.is_ok() {
            break;
        }
        client.cancel_token().cancel_query(tokio_postgres::NoTls).await.unwrap();
        let before = grid.instance(1).cpu_time();
        drop(running.await);
        longest = longest.max(grid.instance(1).cpu_time() - before);
    }
    longest
}

#[tokio::test(flavor = "multi_thread")]
async fn no_statement_ends_its_session_or_raises_an_internal_error() {
    let wanted = std::env::var("QUORATE_STATEMENTS").unwrap_or(STATEMENTS.to_string());
    let (first, end) = wanted.split_once("..").unwrap_or(("0", &wanted));
    run_seeds(first.parse().unwrap()..end.parse().unwrap()).await;
}

async fn run_seeds(seeds: Range<u64>) {
    let mut grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 2, ..Options::default() }).await;
    let mut session = grid.session(1);
    fill(&mut session).await;
    let functions = functions(&mut session).await;
    // Only the generated statements may time out. On a busy machine, any statement can take a second.
    session.batch("ALTER DATABASE demo SET statement_timeout = '1s'").await.unwrap();
    session.disconnect();
    // The shortest of each kind.
    let (mut found, mut answered) = (BTreeMap::<String, String>::new(), 0);
    for seed in seeds.clone() {
        let (sql, began) = (Generator::statement(&functions, seed), Instant::now());
        let ended = tokio::time::timeout(LIMIT, session.client().await.unwrap().batch_execute(&sql)).await;
        if ended.is_ok() && began.elapsed() > CANCEL_LATENCY_MAX {
            // The least of several: other threads of the instance, and a machine that is slow, only add to it.
            let mut latency = Duration::MAX;
            for _ in 0..3 {
                if latency > CANCEL_LATENCY_MAX {
                    latency = latency.min(cancel_latency(&mut grid, &mut session, &sql).await);
                }
            }
            if latency > CANCEL_LATENCY_MAX {
                found.insert(format!("it goes on for {latency:?} when it is cancelled"), format!("seed {seed}: {sql}"));
            }
            // A cancel request may still be on its way.
            session.disconnect();
        }
        let wrong = match ended {
            Ok(Ok(())) => {
                answered += 1;
                continue;
            }
            Ok(Err(error)) => match error.as_db_error() {
                Some(db_error) if !db_error.code().code().starts_with("XX") => continue,
                Some(db_error) => db_error.message().chars().take(80).collect(),
                None => format!(
                    "the session has ended: {}",
                    grid.log_text(1).rsplit("panicked at").next().unwrap().lines().next().unwrap()
                ),
            },
            Err(_) => format!("no answer after {:?}", began.elapsed()),
        };
        session.disconnect();
        let (sql, known) = (format!("seed {seed}: {sql}"), found.entry(wrong).or_default());
        if known.is_empty() || sql.len() < known.len() {
            *known = sql;
        }
    }
    assert!(
        found.is_empty(),
        "{}",
        String::from_iter(found.iter().map(|(wrong, sql)| format!("\n{wrong}\n    {sql}")))
    );
    assert!(answered >= seeds.count() / 4, "only {answered} were answered: the others say little");
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn further_seeds_find_no_bug() {
        run_seeds(STATEMENTS..STATEMENTS_LONG).await;
    }
}
