//! The grammar of `instanceExec`.

use clap::Args;

/// What supervisors are to do, and with which instances.
#[derive(Clone, Debug, Args)]
pub struct ExecArgs {
    /// A stop is remembered until the next start. A restart returns when the instance is as ready as it was.
    #[arg(value_parser = ["start", "stop", "restart", "status"])]
    pub action: String,
    /// Only with this one: HOST[.INSTANCE]; may be repeated. Default: all, running or not.
    #[arg(long, value_name = "INSTANCE")]
    pub only: Vec<String>,
    /// Not with this one; may be repeated.
    #[arg(long, value_name = "INSTANCE")]
    pub exclude: Vec<String>,
    /// Only with those that have this role.
    #[arg(long = "type", value_name = "TYPE", default_value = "all", value_parser = ["all", "data", "management"])]
    pub kind: String,
    /// Only with those that the grid takes to be up.
    #[arg(long, conflicts_with = "supervisor")]
    pub up: bool,
    /// With so many at a time. Default: 10; for restart 1, and none more after a failure.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub parallel: Option<u16>,
    /// Start an instance although its data directory was emptied; stop one without draining it.
    #[arg(long)]
    pub force: bool,
    /// When no management instance runs: ask this supervisor which instances there are.
    #[arg(long, value_name = "HOST:PORT", value_parser = super::address)]
    pub supervisor: Option<String>,
}
