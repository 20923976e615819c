//! The command line. Its doc comments are the text of `--help`.

use std::path::PathBuf;

/// Command line of `quorate migrate`.
#[derive(clap::Args, Clone)]
#[command(after_help = "Exit codes: 0 success; 1 failure; 2 usage error; 3 Quorate would refuse an object.")]
#[command(group = clap::ArgGroup::new("switch").args(["cutover", "cutback"]))]
#[command(group = clap::ArgGroup::new("live").args(["follow", "cutover", "reverse", "cutback"]).multiple(true))]
pub struct Args {
    /// The PostgreSQL database to copy: postgres://USER@HOST:PORT/DATABASE. The password is read from
    /// QUORATE_SOURCE_PASSWORD, the URL or PGPASSWORD
    #[arg(long, value_name = "URL")]
    pub from: String,
    /// The database to create, as in `quorate sql`. Default: the source's name, at 127.0.0.1:7500
    #[arg(value_name = "URL")]
    pub to: Option<String>,
    /// Only list the objects and rows that Quorate would refuse
    #[arg(long)]
    pub check: bool,
    /// Keep the source in use: after the copy, apply its changes until --cutover. Resumes an earlier run
    #[arg(long)]
    pub follow: bool,
    /// Verify the copy that --follow keeps current, close the source to writers, and give the copy its name
    #[arg(long, conflicts_with = "check")]
    pub cutover: bool,
    /// Give up a migration with --follow: remove its copy, and its replication slot and publication in the source
    #[arg(long, conflicts_with_all = ["check", "follow", "cutover"])]
    pub abort: bool,
    /// With --cutover: keep a way back, by applying the grid's changes to PostgreSQL from then on. Alone: resume that.
    /// With --abort: give up the way back. With --check: test its requirements too
    #[arg(long)]
    pub reverse: bool,
    /// Return to PostgreSQL after --reverse: verify it, close the grid's database to writers, and reopen PostgreSQL's
    #[arg(long, conflicts_with_all = ["check", "follow", "cutover", "abort", "reverse"])]
    pub cutback: bool,
    /// With --cutover or --cutback: go on although the new side lacks a change to a definition, an owner or privileges,
    /// named as in the error; may be repeated
    #[arg(long, value_name = "DIFFERENCE", requires = "switch", conflicts_with_all = ["check", "abort"])]
    pub accept_difference: Vec<String>,
    /// With --follow, --cutover, --reverse or --cutback: first copy this table again, in place of its pending changes;
    /// may be repeated
    #[arg(long, value_name = "TABLE", requires = "live", conflicts_with_all = ["check", "abort"])]
    pub recopy: Vec<String>,
    /// Do not scan the source's tables for rows that Quorate would refuse
    #[arg(long)]
    pub no_row_check: bool,
    /// Sort text by bytes in the new database, whatever the source's collation
    #[arg(long)]
    pub byte_order: bool,
    /// The number of tables to copy or index at a time
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub jobs: u8,
    /// Hash each table of at least this size over all replica sets before it is loaded; 0 leaves all at home
    #[arg(long, value_name = "MIB", default_value_t = 1024)]
    pub spread_size: u32,
    /// After a failure or Ctrl-C, keep the incomplete database, so that the next run resumes it
    #[arg(long)]
    pub keep_incomplete: bool,
    /// Accept the values that Quorate computes for generated columns, even if they differ from the source's
    #[arg(long)]
    pub accept_recomputed: bool,
    /// Leave out an object, named as in the output of --check; may be repeated
    #[arg(long, value_name = "OBJECT")]
    pub skip: Vec<String>,
    /// Make the connecting role the owner of all objects
    #[arg(long)]
    pub no_owner: bool,
    /// Do not copy privileges
    #[arg(long)]
    pub no_privileges: bool,
    /// The pg_dump to run; pg_restore must be in the same directory
    #[arg(long, value_name = "PATH", default_value = "pg_dump")]
    pub pg_dump: PathBuf,
}
