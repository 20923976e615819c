//! The grammar of `dbExport` and `dbImport`.

use std::path::PathBuf;

use clap::Args;

/// The files are written by this program, on this machine; one for each table, all as of one epoch.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// What it has in common with dbImport.
    #[command(flatten)]
    pub tables: Tables,
    /// A directory; it is made if it is not there. No file in it is replaced.
    #[arg(long, value_name = "DIRECTORY")]
    pub to: PathBuf,
    /// What to write.
    #[arg(long, default_value = "csv", value_parser = ["csv", "parquet"])]
    pub format: String,
    /// As they were at this epoch. Default: a new one.
    #[arg(long, value_name = "N")]
    pub epoch: Option<u64>,
}

/// The tables have to exist. All rows are added, or none.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// What it has in common with dbExport.
    #[command(flatten)]
    pub tables: Tables,
    /// TABLE.csv, whose first line names the columns, TABLE.parquet, or a directory of such files on this machine.
    #[arg(long, value_name = "PATH")]
    pub from: PathBuf,
}

/// Which tables, and the way to them.
#[derive(Debug, Args)]
pub struct Tables {
    /// Name of the database, which has to be open.
    pub database: String,
    /// Only this table; may be repeated. Default: all.
    #[arg(long = "table", value_name = "NAME")]
    pub named: Vec<String>,
    /// Where SQL clients connect, HOST:PORT. Default: the first instance that answers.
    #[arg(long, value_name = "ADDRESS")]
    pub gateway: Option<String>,
}
