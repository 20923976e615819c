//! A database with tables of every placement, sequences and replication slots, whose exact contents are known.
//!
//! Every table has a column `id`. Old rows have ids below [`LATE`], and are on every copy before anything fails.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use quorate_simulator::Host;
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::grid;
use crate::operator::{COMMAND_TIMEOUT, eventually};
use crate::plan::pick;

/// The number of old rows in each table. Enough for a hashed table to have rows in every replica set.
pub(crate) const ROWS: i64 = 120;
/// The first id of the rows that a lagging copy may lack.
pub(crate) const LATE: i64 = 1000;

/// The ids of the rows of each table.
pub(crate) type Contents = BTreeMap<String, BTreeSet<i64>>;

pub(crate) struct Inventory {
    /// The tables that store rows.
    pub tables: Vec<String>,
    /// The tables that stay evenly hashed, so that one replica set shows how many rows another has.
    pub even: BTreeSet<String>,
    /// The greatest value that each sequence has given out, by its name with its schema.
    pub sequences: BTreeMap<String, i64>,
    has_hashed_tables: bool,
}

/// Runs a statement that may be repeated, or whose repetition fails with "already exists".
pub(crate) async fn execute(host: Host, sql: &str) -> anyhow::Result<()> {
    let attempt = async || match grid::connect(host).await?.execute(sql).await {
        Err(failure) if !failure.text.contains("already exists") => Err(failure.into()),
        _ => Ok(()),
    };
    eventually(COMMAND_TIMEOUT, attempt).await.with_context(|| sql.to_owned())
}

pub(crate) async fn texts(host: Host, sql: &str) -> anyhow::Result<Vec<String>> {
    let attempt = async || Ok(grid::connect(host).await?.texts(sql).await?);
    eventually(COMMAND_TIMEOUT, attempt).await.with_context(|| sql.to_owned())
}

/// A few slots, so that slot moves often carry a home.
pub(crate) fn random_home(rng: &mut StdRng) -> u16 {
    rng.random_range(0..6)
}

impl Inventory {
    pub(crate) async fn create(host: Host, rng: &mut StdRng) -> anyhow::Result<Inventory> {
        let has_hashed_tables = rng.random_ratio(3, 4);
        let (key, home) = ("id bigint PRIMARY KEY", format!("DISTRIBUTE BY HOME ({})", random_home(rng)));
        let mut tables = vec![
            ("at_home", format!("({key}, n serial UNIQUE)")),
            ("shop.placed", format!("({key}, n bigint GENERATED ALWAYS AS IDENTITY) {home}")),
            ("copied", format!("({key}) DUPLICATE")),
        ];
        let mut even = Vec::new();
        if has_hashed_tables {
            let tenant = format!("tenant int DEFAULT {}", rng.random_range(0..100));
            tables.extend([
                ("hashed", format!("({key}, n serial UNIQUE) DISTRIBUTE BY HASH (id)")),
                ("child", format!("({key} REFERENCES hashed) DISTRIBUTE BY REFERENCE")),
                ("skewed", format!("(id bigint, {tenant}, PRIMARY KEY (tenant, id)) DISTRIBUTE BY HASH (tenant)")),
                ("keyless", "(id bigint)".to_owned()),
                ("part", "PARTITION OF whole DEFAULT".to_owned()),
                ("moving", format!("({key}) DISTRIBUTE BY HASH (id)")),
            ]);
            even.extend(["hashed", "child"]);
            // Afterwards it would be at home.
            execute(host, "CREATE TABLE keyless (id bigint)").await?;
        }
        execute(host, &format!("ALTER DATABASE {} PLACEMENT auto", grid::DATABASE)).await?;
        execute(host, "CREATE SCHEMA shop; CREATE SEQUENCE ticket; CREATE SEQUENCE narrowed").await?;
        execute(host, &format!("CREATE TABLE whole ({key}) PARTITION BY RANGE (id)")).await?;
        for (name, definition) in &tables {
            execute(host, &format!("CREATE TABLE IF NOT EXISTS {name} {definition}")).await?;
        }
        for slot in ["first", "second"].into_iter().take(rng.random_range(0..=2)) {
            execute(host, &format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')")).await?;
        }
        let mut inventory = Inventory {
            tables: tables.iter().map(|(name, _)| (*name).to_owned()).collect(),
            even: even.into_iter().map(str::to_owned).collect(),
            sequences: BTreeMap::new(),
            has_hashed_tables,
        };
        inventory.insert(host, 1, ROWS).await?;
        // Its range then ends before its bound, so it may repeat values.
        execute(host, "ALTER SEQUENCE narrowed MAXVALUE 99999 CYCLE").await?;
        Ok(inventory)
    }

    /// Inserts `count` rows from the id `first` on into every table, and draws from every sequence.
    pub(crate) async fn insert(&mut self, host: Host, first: i64, count: i64) -> anyhow::Result<()> {
        for table in &self.tables {
            let rows = format!("SELECT i FROM generate_series({first}, {first} + {count} - 1) g(i)");
            execute(host, &format!("INSERT INTO {table} (id) {rows} EXCEPT SELECT id FROM {table}")).await?;
        }
        self.sequences = Inventory::draw(host).await?;
        Ok(())
    }

    /// The next value of each sequence.
    pub(crate) async fn draw(host: Host) -> anyhow::Result<BTreeMap<String, i64>> {
        let mut values = BTreeMap::new();
        for name in texts(host, "SELECT schemaname || '.' || sequencename FROM pg_sequences").await? {
            let value = texts(host, &format!("SELECT nextval('{name}')::text")).await?.concat().parse()?;
            values.insert(name, value);
        }
        Ok(values)
    }

    /// A statement that gives a random table another placement.
    pub(crate) fn random_move(&self, rng: &mut StdRng) -> String {
        let home = format!("DISTRIBUTE BY HOME ({})", random_home(rng));
        let (tables, clauses): (&[&str], &[&str]) = match self.has_hashed_tables {
            true => (&["at_home", "shop.placed", "copied", "moving"], &[&home, "DUPLICATE", "DISTRIBUTE BY HASH"]),
            false => (&["at_home", "shop.placed", "copied"], &[&home, "DUPLICATE"]),
        };
        format!("ALTER TABLE {} {}", pick(tables, rng), pick(clauses, rng))
    }

    pub(crate) async fn contents(&self, host: Host, database: &str) -> anyhow::Result<Contents> {
        let mut contents = Contents::new();
        for table in &self.tables {
            let read =
                async || Ok(grid::connect_to(host, database).await?.numbers(format!("SELECT id FROM {table}")).await?);
            contents.insert(table.clone(), eventually(COMMAND_TIMEOUT, read).await?.into_iter().collect());
        }
        Ok(contents)
    }

    /// The names of the replication slots that are lost, or else of those that are not.
    pub(crate) async fn slots(host: Host, are_lost: bool) -> anyhow::Result<BTreeSet<String>> {
        let query =
            format!("SELECT slot_name::text FROM pg_replication_slots WHERE (wal_status = 'lost') = {are_lost}");
        Ok(texts(host, &query).await?.into_iter().collect())
    }
}
