//! The placement advisor on typical schemas: statements run in memory, and the advice is for several replica sets.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::executor::block_on;
use futures::future::{BoxFuture, pending};
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::{Environment, Execution, PlacementReviews, Session, Timer};
use quorate_sql::statistics::advice::PlacementAdvice;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// All of the first 128 transactions are sampled, so that the advice does not depend on chance.
const TRANSACTIONS: usize = 128;

struct NoopTimer;

impl Timer for NoopTimer {
    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }
}

struct Client(Session);

impl Client {
    fn new(has_auto_placement: bool, schema: &str) -> Client {
        let database = MemoryDatabase::new();
        database.set_auto_placement(has_auto_placement);
        Client::of(Arc::new(database), 1, Arc::default(), schema)
    }

    fn of(database: Arc<MemoryDatabase>, process_id: i32, scratch: Arc<Scratch>, schema: &str) -> Client {
        let environment = Environment {
            timer: Arc::new(NoopTimer),
            process_id,
            startup_parameters: vec![("default_transaction_isolation".into(), "read committed".into())],
            work_memory: 64 << 20,
            scratch,
        };
        let mut client = Client(Session::new(database, "ann".into(), "test".into(), environment).unwrap());
        client.run(schema);
        client.run("ANALYZE");
        client.run("SELECT pg_stat_statements_reset()");
        client
    }

    fn run(&mut self, sql: &str) {
        let session = &mut self.0;
        block_on(async {
            let mut script = session.script(sql).unwrap();
            while let Some(execution) = script.next(session).await.unwrap_or_else(|error| panic!("{sql}: {error}")) {
                let Execution::Rows(mut stream) = execution else { continue };
                while stream.next(session, usize::MAX).await.unwrap().is_some() {}
            }
        });
    }

    fn work(&mut self, count: usize, transaction: impl Fn(usize, &mut StdRng) -> String) {
        let mut rng = StdRng::seed_from_u64(1);
        (0..count).for_each(|number| self.run(&transaction(1000 + number, &mut rng)));
    }

    fn advice(&mut self, sets: u16) -> Vec<PlacementAdvice> {
        block_on(self.0.placement_advice(NonZeroU16::new(sets))).unwrap()
    }

    /// Follows the advice, after which there must be no more.
    fn follow(&mut self, sets: u16) -> Vec<PlacementAdvice> {
        let advice = self.advice(sets);
        advice.iter().for_each(|it| self.run(&it.statement));
        assert_eq!(clauses(&self.advice(sets)), [""; 0]);
        advice
    }
}

fn clauses(advice: &[PlacementAdvice]) -> Vec<&str> {
    advice.iter().map(|it| it.statement.strip_prefix("ALTER TABLE public.").unwrap_or(&it.statement)).collect()
}

/// The tenant's column has other names and positions in each key.
fn shops(tenants: usize) -> String {
    format!(
        "CREATE TABLE product (id int PRIMARY KEY, price int);
        CREATE TABLE shop (id int PRIMARY KEY, total int);
        CREATE TABLE sale (shop int REFERENCES shop, id int, PRIMARY KEY (shop, id));
        CREATE TABLE line (number int, sale int, seller int, product int REFERENCES product,
            PRIMARY KEY (number, sale, seller), FOREIGN KEY (seller, sale) REFERENCES sale);
        INSERT INTO product SELECT generate_series(501, 540), 1;
        INSERT INTO shop SELECT generate_series(101, 100 + {tenants}), 0;
        INSERT INTO sale SELECT id, 1 FROM shop; INSERT INTO line SELECT 1, 1, id, 501 FROM shop"
    )
}

fn sell(id: usize, shop: usize, rng: &mut StdRng) -> String {
    let [first, second] = [(); 2].map(|()| rng.random_range(501..=540));
    format!(
        "SELECT price FROM product WHERE id IN ({first}, {second});
        UPDATE shop SET total = total + 1 WHERE id = {shop}; INSERT INTO sale VALUES ({shop}, {id});
        INSERT INTO line VALUES (1, {id}, {shop}, {first}), (2, {id}, {shop}, {second});
        SELECT count(*) FROM sale WHERE shop = {shop}"
    )
}

#[test]
fn tables_spread_by_their_tenant_and_a_lookup_table_is_duplicated() {
    let spread = ["sale DISTRIBUTE BY HASH (shop)", "line DISTRIBUTE BY HASH (seller)"];
    for (is_auto, own) in
        [(true, &["product DUPLICATE", "shop DISTRIBUTE BY HASH (id)"][..]), (false, &["product DUPLICATE"])]
    {
        let mut client = Client::new(is_auto, &shops(100));
        client.work(TRANSACTIONS, |id, rng| sell(id, rng.random_range(101..=200), rng));
        assert!(client.advice(1).is_empty());
        let advice = client.follow(6);
        assert_eq!(clauses(&advice), [own, &spread].concat());
        let PlacementAdvice { now, after, .. } = advice[0];
        assert!(after.two_phase < 0.01 && after.busiest_set < 0.3 && after.requests <= now.requests, "{advice:?}");
        assert!(if is_auto { now.busiest_set > 0.99 } else { now.two_phase > 0.9 }, "{advice:?}");
    }
}

#[test]
fn one_dominant_tenant_or_too_few_transactions_move_nothing() {
    let mut client = Client::new(true, &shops(100));
    client.work(TRANSACTIONS, |id, rng| sell(id, 101, rng));
    assert_eq!(clauses(&client.advice(3)), [""; 0]);

    let mut client = Client::new(true, &shops(100));
    client.work(50, |id, rng| sell(id, rng.random_range(101..=200), rng));
    assert_eq!(clauses(&client.advice(6)), [""; 0]);
}

#[test]
fn a_schema_without_a_common_key_is_gathered_in_one_replica_set() {
    let schema = "CREATE TABLE member (id int PRIMARY KEY, name text UNIQUE, posts int);
        CREATE TABLE post (id int PRIMARY KEY, member int REFERENCES member, topic int, created int);
        CREATE INDEX ON post (topic); CREATE INDEX ON post (created); CREATE INDEX ON post (member);
        INSERT INTO member SELECT i, 'm' || i, 0 FROM generate_series(1, 50) i;
        INSERT INTO post SELECT i, 1 + i % 50, i % 40, i FROM generate_series(101, 400) i";
    let mut client = Client::new(false, schema);
    client.work(TRANSACTIONS, |id, rng| {
        let (member, topic) = (rng.random_range(1..=50), rng.random_range(0..40));
        format!(
            "UPDATE member SET posts = posts + 1 WHERE name = 'm{member}';
            INSERT INTO post VALUES ({id}, {member}, {topic}, {id}); SELECT * FROM post WHERE topic = {topic};
            SELECT * FROM post ORDER BY created DESC LIMIT 20; SELECT * FROM post WHERE member = {member}"
        )
    });
    assert_eq!(clauses(&client.follow(12)), ["member DISTRIBUTE BY HOME (0)", "post DISTRIBUTE BY HOME (0)"]);
}

#[test]
fn the_forum_of_the_benchmark_stays_at_home_or_is_gathered_there() {
    let forum = include_str!("../../bench/forum.sql").replace("* :scale", "/ 10");
    let mut parts = forum.split("-- name: ");
    let schema = parts.next().unwrap();
    let mut statements = Vec::from_iter(parts.map(|part| part.split_once('\n').unwrap().1));
    // The last two are reports, which no page runs.
    statements.truncate(statements.len() - 2);
    for (is_auto, sets) in [(true, 3), (true, 12), (false, 3), (false, 12)] {
        let mut client = Client::new(is_auto, schema);
        client.work(TRANSACTIONS, |number, rng| {
            statements[number % statements.len()].replace("%(k)s", &rng.random_range(1..100).to_string())
        });
        let advice = client.follow(sets);
        let (clauses, is_gathered) = (clauses(&advice), |it: &&str| it.ends_with("DISTRIBUTE BY HOME (0)"));
        let gathered = clauses.iter().copied().filter(is_gathered).count();
        assert!(if is_auto { clauses.is_empty() } else { gathered >= 3 }, "{sets}: {clauses:?}");
        assert!(advice.iter().all(|it| it.after.requests < it.now.requests / 2.0), "{advice:?}");
    }
}

#[test]
fn indexes_of_a_spread_table_are_placed_from_six_sets_on_unless_they_are_skewed() {
    let advice = |owner: &str, sets| {
        let schema = format!(
            "CREATE TABLE item (id int PRIMARY KEY, owner int, created int, n int);
            CREATE INDEX by_owner ON item (owner, created); CREATE INDEX by_time ON item (created);
            CREATE INDEX unused ON item (n); INSERT INTO item SELECT i, {owner}, i, 0 FROM generate_series(1, 900) i"
        );
        let mut client = Client::new(true, &schema);
        client.work(TRANSACTIONS, |number, rng| match number % 16 {
            0 => format!("INSERT INTO item VALUES ({number}, 1, {number}, 0)"),
            1 => "SELECT created FROM item ORDER BY created DESC LIMIT 20".to_owned(),
            2..8 => format!("SELECT created FROM item WHERE owner = {}", rng.random_range(1..300)),
            _ => format!("UPDATE item SET n = 0 WHERE id = {}", rng.random_range(1..=900)),
        });
        let advice = client.follow(sets);
        let shortened = clauses(&advice).into_iter().map(|it| it.rsplit_once(" HOME (").map_or(it, |it| it.0));
        Vec::from_iter(shortened.map(str::to_owned))
    };
    let placed = [
        "ALTER INDEX public.by_owner DISTRIBUTE BY HASH (owner)",
        "ALTER INDEX public.by_time DISTRIBUTE BY",
        "item DISTRIBUTE BY HASH (id)",
    ];
    assert_eq!(advice("i % 300", 12), placed);
    assert!(advice("i % 300", 4).iter().all(|it| !it.contains("INDEX")));
    assert!(advice("i % 300 * (i % 2)", 12).iter().all(|it| !it.contains("by_owner")));
}

#[test]
fn schemas_of_tenants_get_homes_in_different_replica_sets() {
    let schema = |tenant| {
        format!(
            "CREATE SCHEMA t{tenant}; CREATE TABLE t{tenant}.account (id int PRIMARY KEY, n int);
            CREATE TABLE t{tenant}.entry (id int PRIMARY KEY, account int);
            INSERT INTO t{tenant}.account SELECT generate_series(1, 30), 0;"
        )
    };
    let mut client = Client::new(true, &String::from_iter((0..8).map(schema)));
    client.work(TRANSACTIONS, |id, rng| {
        let (tenant, account) = (id % 8, rng.random_range(1..=30));
        format!(
            "UPDATE t{tenant}.account SET n = n + 1 WHERE id = {account};
            INSERT INTO t{tenant}.entry VALUES ({id}, {account}); SELECT FROM t{tenant}.entry WHERE account = {account}"
        )
    });
    let advice = client.follow(4);
    let slot = |it: &PlacementAdvice| it.statement.split(['(', ')']).nth(1).unwrap().parse::<u16>().unwrap();
    let mut tenants = [2, 0, 0, 0];
    for pair in advice.chunks(2) {
        assert_eq!((&pair[0].schema, slot(&pair[0])), (&pair[1].schema, slot(&pair[1])));
        tenants[usize::from(slot(&pair[0]) % 4)] += 1;
    }
    assert_eq!(tenants, [2; 4]);
}

#[test]
fn a_table_that_is_used_by_key_or_scanned_stays_hashed() {
    let schema = "CREATE TABLE kv (id int PRIMARY KEY, n int); INSERT INTO kv SELECT generate_series(1, 100), 0;
        CREATE TABLE fact (id int PRIMARY KEY); INSERT INTO fact SELECT generate_series(1, 4000)";
    let mut client = Client::new(false, schema);
    client.work(TRANSACTIONS, |id, rng| match id % 8 {
        0 => format!("INSERT INTO fact SELECT 10 * {id} WHERE (SELECT sum(id) FROM fact) > 0"),
        _ => format!("UPDATE kv SET n = n + 1 WHERE id = {}", rng.random_range(1..=100)),
    });
    assert_eq!(clauses(&client.advice(3)), [""; 0]);
}

#[test]
fn an_automatic_move_needs_disk_space_and_is_not_reversed_for_a_day() {
    let (database, folder) = (Arc::new(MemoryDatabase::new()), tempfile::tempdir().unwrap());
    database.set_auto_placement(true);
    database.set_replica_sets(6);
    let scratch = Scratch::new(folder.path().to_owned(), 0);
    let schema = "CREATE TABLE kv (id int PRIMARY KEY, n int); CREATE INDEX ON kv (n);
        INSERT INTO kv SELECT i, i FROM generate_series(1, 900) i;
        ALTER DATABASE test SET quorate.placement_moves_period = 1;
        ALTER DATABASE test SET quorate.placement_moves_rate = 1";
    let mut client = Client::of(database.clone(), 1, Arc::default(), schema);
    // The advisor's own session has no process id.
    let (Client(mut advisor), mut reviews) =
        (Client::of(database, 0, scratch.clone(), ""), PlacementReviews::default());
    let mut moves_at = |hours: u64, column: &str| {
        client.run("SELECT pg_stat_statements_reset()");
        reviews.reset();
        let (start, mut due) = (Instant::now() + Duration::from_hours(hours), Vec::new());
        for seconds in 0..4 {
            client
                .work(TRANSACTIONS, |_, rng| format!("SELECT * FROM kv WHERE {column} = {}", rng.random_range(1..900)));
            due = block_on(advisor.review_placement(&mut reviews, start + Duration::from_secs(seconds))).unwrap();
        }
        due.iter().for_each(|it| assert!(block_on(advisor.apply_advice(it, &mut reviews)).unwrap()));
        clauses(&due).join("; ")
    };
    scratch.limit_spill(20_000);
    assert_eq!(moves_at(0, "id"), "");
    scratch.limit_spill(1 << 20);
    assert_eq!(moves_at(0, "id"), "kv DISTRIBUTE BY HASH (id)");
    assert_eq!(moves_at(23, "n"), "");
    assert_eq!(moves_at(25, "n"), "kv DISTRIBUTE BY HOME (0)");
}

#[test]
fn a_large_table_does_not_spread_while_moves_are_off_or_if_it_is_pinned() {
    let database = Arc::new(MemoryDatabase::new());
    database.set_auto_placement(true);
    database.set_replica_sets(3);
    let schema = "CREATE TABLE t (id int PRIMARY KEY, v text);
        CREATE TABLE pinned (id int PRIMARY KEY, v text) DISTRIBUTE BY HOME (0);
        INSERT INTO t SELECT i, repeat(md5(i::text), 64) FROM generate_series(1, 1000) i;
        INSERT INTO pinned SELECT * FROM t;
        ALTER DATABASE test SET quorate.placement_moves_size = 1";
    let mut client = Client::of(database.clone(), 1, Arc::default(), schema);
    let (Client(mut advisor), mut reviews) = (Client::of(database, 0, Arc::default(), ""), PlacementReviews::default());
    let mut now = Instant::now();
    // Changes the setting, and reviews a few times while transactions commit.
    let mut moves_with = |mode: &str| {
        client.run(&format!("ALTER DATABASE test SET quorate.placement_moves = {mode}"));
        let mut moves = Vec::new();
        for _ in 0..3 {
            client.run("UPDATE pinned SET v = v WHERE id = 1");
            now += Duration::from_secs(11);
            for advice in block_on(advisor.review_placement(&mut reviews, now)).unwrap() {
                assert!(block_on(advisor.apply_advice(&advice, &mut reviews)).unwrap(), "{}", advice.statement);
                moves.push(advice.name);
            }
        }
        moves
    };
    assert_eq!(moves_with("off"), [""; 0]);
    assert_eq!(moves_with("on"), ["t"]);
}
