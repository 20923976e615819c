//! A continuous backup beside a run, whose restore must equal the database at the end.

use std::path::Path;

use anyhow::{Context as _, ensure};
use quorate_proto::admin::DbBackupReply;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::client::{Client, Protocol};
use crate::grid::operator::eventually;
use crate::grid::{DATABASE, Grid};
use crate::progress::print_progress;

const RESTORED: &str = "torture_restored";

/// The location of a running continuous backup.
#[derive(Debug)]
pub struct Backups(String);

impl Backups {
    /// Starts the backup, in a new folder of `directory`.
    pub async fn start(grid: &Grid, directory: &Path) -> anyhow::Result<Backups> {
        let location = directory.canonicalize()?.join("backups");
        std::fs::create_dir(&location)?;
        let location = location.to_str().filter(|it| !it.contains(' ')).context("name a directory without blanks")?;
        grid.operator.run_with_retries(&format!("dbBackup {DATABASE} -to {location} -continuous")).await?;
        Ok(Backups(location.to_owned()))
    }

    /// Restores the newest state, and compares every table. The grid must be healed, and its clients done.
    pub async fn check(&self, grid: &mut Grid) -> anyhow::Result<()> {
        let (operator, gateway) = (grid.operator.clone(), grid.gateways().borrow()[0].clone());
        let connect = async |database: &str| {
            let (mut gateway, settings) = (gateway.clone(), Client::settings("serializable", false));
            gateway.dbname(database);
            anyhow::Ok(Client::connect(&gateway, &settings, Protocol::Simple, false, StdRng::seed_from_u64(0)).await?)
        };
        grid.supervising(async {
            let epoch = eventually(async || Ok(connect(DATABASE).await?.number("CALL epoch_create()").await?)).await?;
            let list = format!("--json dbRestore {DATABASE} -from {} -list", self.0);
            let stored = eventually(async || {
                let DbBackupReply { stored, .. } = serde_json::from_str(&operator.run(&list).await?)?;
                ensure!(stored.last().is_some_and(|it| it.epoch >= epoch.cast_unsigned()), "the backup lags behind");
                Ok(stored)
            });
            let increments = stored.await?.iter().rev().take_while(|backup| !backup.full).count();
            print_progress(format_args!("Restoring the last full backup and its {increments} increments."));
            operator.run(&format!("dbRestore {DATABASE} -from {} -as {RESTORED}", self.0)).await?;
            operator.run(&format!("dbOpen {RESTORED} -wait")).await?;
            operator.run(&format!("dbVerify {RESTORED}")).await?;
            let original = eventually(async || digests(connect(DATABASE).await?).await).await?;
            let restored = eventually(async || digests(connect(RESTORED).await?).await).await?;
            ensure!(!original.is_empty(), "the database has no tables");
            ensure!(restored == original, "the restored tables are {restored:?} instead of {original:?}");
            Ok(())
        })
        .await
        .context("restore the continuous backup")
    }
}

/// For each table: its name, its number of rows, and a hash of them.
async fn digests(mut client: Client) -> anyhow::Result<Vec<String>> {
    let mut digests = Vec::new();
    let tables = "SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = 'public' ORDER BY 1";
    for table in client.texts(tables).await? {
        let rows = format!("SELECT md5(whole::text) AS hash FROM {table} whole");
        let digest = format!("SELECT concat(count(*), ' ', md5(string_agg(hash, '' ORDER BY hash))) FROM ({rows}) r");
        digests.push(format!("{table} {}", client.texts(&digest).await?.concat()));
    }
    Ok(digests)
}
