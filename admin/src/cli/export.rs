//! The grammar of `dbExport` and `dbImport`.

use std::path::PathBuf;

use clap::Args;

/// The files are written by this program, on this machine; one for each table, all as of one epoch.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// What it has in common with dbImport.
    #[command(flatten)]
    pub tables: Tables,
    /// Output directory, created if necessary. Existing files are never overwritten.
    #[arg(long, value_name = "DIRECTORY")]
    pub to: PathBuf,
    /// File format.
    #[arg(long, default_value = "csv", value_parser = ["csv", "parquet"])]
    pub format: String,
    /// Export the tables as of this epoch. Default: a new epoch.
    #[arg(long, value_name = "N")]
    pub epoch: Option<u64>,
}

/// The tables have to exist. All rows are added, or none.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// What it has in common with dbExport.
    #[command(flatten)]
    pub tables: Tables,
    /// A local TABLE.csv with a header line, a TABLE.parquet, or a directory of such files.
    #[arg(long, value_name = "PATH")]
    pub from: PathBuf,
}

/// Which tables, and the way to them.
#[derive(Debug, Args)]
pub struct Tables {
    /// Name of the database. It must be open.
    pub database: String,
    /// Only this table; may be repeated. Default: all tables.
    #[arg(long = "table", value_name = "NAME")]
    pub named: Vec<String>,
    /// SQL address to connect to, as HOST:PORT. Default: the first instance that responds.
    #[arg(long, value_name = "ADDRESS")]
    pub gateway: Option<String>,
}
