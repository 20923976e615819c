//! The grammar of `instanceExec`.

use clap::Args;

/// An action for supervisors, and the instances that it applies to.
#[derive(Clone, Debug, Args)]
pub struct ExecArgs {
    /// The action for the supervisors to perform.
    #[arg(value_parser = ["start", "stop", "restart", "status"])]
    pub action: String,
    /// Select only HOST[.INSTANCE]; may be repeated. Default: all instances, running or not.
    #[arg(long, value_name = "INSTANCE")]
    pub only: Vec<String>,
    /// Skip HOST[.INSTANCE]; may be repeated.
    #[arg(long, value_name = "INSTANCE")]
    pub exclude: Vec<String>,
    /// Select only instances with this role.
    #[arg(long = "type", value_name = "TYPE", default_value = "all", value_parser = ["all", "data", "management"])]
    pub kind: String,
    /// Select only instances that the grid considers up.
    #[arg(long, conflicts_with = "supervisor")]
    pub up: bool,
    /// Act on N instances at a time. Default: 10, or 1 for restart, which stops at the first failure.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub parallel: Option<u16>,
    /// For start: accept an emptied data directory. For stop: skip draining.
    #[arg(long)]
    pub force: bool,
    /// Get the list of instances from this supervisor. Use it when no management instance is running.
    #[arg(long, value_name = "HOST:PORT", value_parser = super::address)]
    pub supervisor: Option<String>,
}
