//! The grammar of the commands for hosts, installations and versions of the model.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ApplyArgs;

/// The commands that define the desired topology of the grid.
#[derive(Debug, Subcommand)]
#[command(rename_all = "camelCase")]
pub enum ModelCommand {
    /// Add a host to the model.
    HostCreate {
        /// Name of the host. Its instances must use it as their `host` key.
        name: String,
        /// Network address of the host. Default: its name.
        #[arg(long, conflicts_with_all = ["internal_address", "external_address"])]
        address: Option<String>,
        /// Address that other instances use.
        #[arg(long = "internal-address", value_name = "ADDRESS")]
        internal_address: Option<String>,
        /// Address that clients use.
        #[arg(long = "external-address", value_name = "ADDRESS")]
        external_address: Option<String>,
        /// Data space group of the host's instances.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        dataspacegroup: Option<u32>,
        /// Let the grid choose the data space group instead of copying it with --like.
        #[arg(long, conflicts_with = "dataspacegroup")]
        nodataspacegroup: bool,
        /// Copy unspecified settings from this host.
        #[arg(long, value_name = "HOST")]
        like: Option<String>,
        /// With --like: also copy that host's installations and instances.
        #[arg(long, requires = "like")]
        cascade: bool,
        /// Free-text comment.
        #[arg(long)]
        comment: Option<String>,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Remove a host from the model.
    HostDelete {
        /// Name of the host.
        name: String,
        /// Also remove its installations and instances. Their elements move to other instances first.
        #[arg(long)]
        cascade: bool,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// List the hosts in the model.
    HostList(VersionArgs),
    /// Record in the model where the binaries are installed on a host.
    InstallationCreate {
        /// Which.
        #[command(flatten)]
        which: InstallationArgs,
        /// Directory that contains the binaries.
        #[arg(long, value_name = "DIRECTORY")]
        location: String,
    },
    /// Remove an unused installation from the model.
    InstallationDelete(InstallationArgs),
    /// List the installations in the model.
    InstallationList(VersionArgs),
    /// List the instances in the model.
    InstanceList(VersionArgs),
    /// Print a configuration file for an instance in the model.
    InstanceConfigExport {
        /// The instance: HOST[.INSTANCE].
        instance: String,
    },
    /// List the stored versions of the model.
    ModelList,
    /// Show the differences between two versions of the model.
    ///
    /// By default, compares the current version with the draft. If you name one version, it is compared with the draft.
    ModelCompare {
        /// Use the draft.
        #[arg(long)]
        latest: bool,
        /// Use the version that was applied last.
        #[arg(long)]
        current: bool,
        /// Use version N; may be given twice.
        #[arg(long, value_name = "N")]
        version: Vec<u64>,
    },
    /// Export a version of the model as JSON.
    ModelExport {
        /// Which.
        #[command(flatten)]
        version: VersionArgs,
        /// Output file. Default: standard output.
        file: Option<PathBuf>,
    },
    /// Replace the draft model with the contents of a JSON file.
    ///
    /// All changes that have not been applied yet are discarded.
    ModelImport {
        /// A file in the format that modelExport writes.
        file: PathBuf,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
}

/// Names an installation.
#[derive(Clone, Debug, Args)]
pub struct InstallationArgs {
    /// Host of the installation.
    #[arg(value_name = "HOST", required_unless_present = "host", conflicts_with = "host")]
    pub on: Option<String>,
    /// Host of the installation, as an alternative to the HOST argument.
    #[arg(long)]
    pub host: Option<String>,
    /// Name of the installation on its host.
    #[arg(long, value_name = "NAME", default_value = "installation1")]
    pub installation: String,
}

/// Names a version of the model.
#[derive(Clone, Copy, Debug, Default, Args)]
#[group(multiple = false)]
pub struct VersionArgs {
    /// Use the draft (the default).
    #[arg(long)]
    pub latest: bool,
    /// Use the version that was applied last.
    #[arg(long)]
    pub current: bool,
    /// Use version N.
    #[arg(long, value_name = "N")]
    pub version: Option<u64>,
}
