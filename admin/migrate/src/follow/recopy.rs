//! Copies single tables again while the others keep following: those named with `--recopy`, and new or altered ones.
//!
//! ```text
//! mark as stale -> publish -> take a snapshot -> apply other tables' changes up to it -> replace the rows -> unmark
//! ```
//!
//! Invariant: a table loses its mark only when it equals the snapshot, and the record stands at that snapshot. So a run
//! that is killed at any step leaves a mark, and the next run starts over with a new snapshot.

use super::Migration;
use super::apply::Applier;
use super::comparison::take_table;
use super::cutover::catch_up;
use super::publisher;
use super::state::{State, Update};
use crate::error::Error;
use crate::rows;
use crate::session::{Session, literal};
use crate::source::{RELATIONS, Source, Table, read_tables};
use crate::terminal::print_line;

/// Marks tables as stale, by their names in the source. A partitioned table stands for its partitions.
pub(super) async fn mark(migration: &Migration<'_>, state: &mut State, names: &[String]) -> Result<(), Error> {
    if names.is_empty() {
        return Ok(());
    }
    let (mut source, mut update) = (migration.connect_to_publisher(state).await?, Update::default());
    for name in names {
        let lookup = format!("SELECT coalesce(pg_catalog.to_regclass({})::pg_catalog.oid, 0)", literal(name));
        let found = source.session.with_default_search_path(async |session| session.row(&lookup).await).await;
        let [oid] = found.map_err(|error| error.for_object(&format!("--recopy {name:?}")))?;
        let tables = format!(
            "WITH RECURSIVE tree (id) AS (SELECT {oid}::oid
                UNION SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = id
                    JOIN pg_class c ON c.oid = inhrelid AND relispartition)
            SELECT id FROM tree JOIN pg_class c ON c.oid = id WHERE relkind = 'r'"
        );
        let mut oids = source.session.query(&tables).await?.concat();
        oids.retain(|oid| state.is_copied(oid));
        if oids.is_empty() {
            return Err(Error::Invalid(format!(
                "--recopy {name:?} names no table of this migration; write its name as in SQL, such as \
                 'public.\"Order\"'. A new table is copied once both servers have it"
            )));
        }
        oids.iter().for_each(|oid| update.set_stale(oid, true));
    }
    source.close().await;
    let mut target = migration.connect_to_apply().await?;
    state.update(&mut target, update).await?;
    target.close().await;
    Ok(())
}

/// Brings all stale tables up to date. The caller holds the migration's lock.
pub(super) async fn run(migration: &Migration<'_>, state: &mut State, run: &str) -> Result<(), Error> {
    let oids = state.stale();
    if oids.is_empty() {
        return Ok(());
    }
    let mut publisher = migration.connect_to_publisher(state).await?;
    let query = format!("SELECT oid, name FROM {RELATIONS} WHERE oid IN ({}) ORDER BY 2", oids.join(", "));
    let stale = publisher.session.rows::<2>(&query).await?;
    print_line(&format!(
        "Publishing these tables, and copying them from a new snapshot, which waits for open transactions: {}",
        Vec::from_iter(stale.iter().map(|[_, name]| name.as_str())).join(", ")
    ));
    for [oid, name] in &stale {
        publisher.add_table(oid, name).await?;
    }
    // The snapshot holds back the source's vacuum, so it is taken only once the other tables are current.
    let mut applier = Applier::new(migration, state, run.to_owned());
    catch_up(&mut applier, &mut publisher).await?;
    publisher.close().await;
    let (from, side) = migration.publisher();
    let snapshot = publisher::export_snapshot(from, side, None).await?;
    let mut source = Source::join(from, &snapshot.name).await?;
    snapshot.session.close().await;
    // TRUNCATE and rewrites in PostgreSQL ignore snapshots. One that precedes the lock is found by the next comparison.
    for [_, name] in stale.iter().filter(|_| !migration.is_reversed) {
        source.query(&format!("LOCK TABLE ONLY {name} IN ACCESS SHARE MODE")).await?;
    }
    state.require_same_relations(&oids, &mut source).await?;
    applier.finish(snapshot.position).await?.close().await;

    let mut target = migration.connect_to_apply().await?;
    let mut in_postgres = read_tables(if migration.is_reversed { &mut target } else { &mut source }).await?;
    for [oid, name] in &stale {
        let mut table = take_table(&mut in_postgres, name)?;
        if state.options(migration.args).accept_recomputed {
            table.generated_columns.clear();
        }
        let replaced = replace_rows(&table, &mut source, &mut target, migration.is_reversed).await;
        replaced.map_err(|error| error.for_object(&format!("table {name}, which the next run copies again")))?;
        let mut update = Update::default();
        update.set_stale(oid, false);
        state.update(&mut target, update).await?;
    }
    tokio::join!(source.close(), target.close());
    Ok(())
}

async fn replace_rows(
    table: &Table,
    source: &mut Session,
    target: &mut Session,
    is_reversed: bool,
) -> Result<(), Error> {
    let name = &table.name;
    if rows::are_equal(table, source, target).await? {
        print_line(&format!("{name}: the rows are already equal"));
        return Ok(());
    }
    let delete = format!("DELETE FROM ONLY {name}");
    if is_reversed {
        // PostgreSQL is the way back if the grid is lost meanwhile, so it keeps the old rows until it has the new ones.
        target.query(&format!("BEGIN; SET CONSTRAINTS ALL DEFERRED; {delete}")).await?;
    } else {
        match target.run_ddl(&format!("TRUNCATE ONLY {name}"), false).await {
            // A foreign key references the table.
            Err(error) if error.code() == Some("0A000") => target.run_ddl_on_rows(&delete, false).await?,
            result => result?,
        }
    }
    rows::copy_and_verify(table, source, target, name, None).await?;
    if is_reversed {
        target.query("COMMIT").await?;
    }
    Ok(())
}
