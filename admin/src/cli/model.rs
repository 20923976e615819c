//! The grammar of the commands for hosts, installations and versions of the model.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::ApplyArgs;

/// What the grid should look like.
#[derive(Debug, Subcommand)]
#[command(rename_all = "camelCase")]
pub enum ModelCommand {
    /// Write a host into the model.
    HostCreate {
        /// Its name, as the key host of its instances will say it.
        name: String,
        /// Where it is reached. Default: its name.
        #[arg(long, conflicts_with_all = ["internal_address", "external_address"])]
        address: Option<String>,
        /// Where the other instances reach it.
        #[arg(long = "internal-address", value_name = "ADDRESS")]
        internal_address: Option<String>,
        /// Where clients reach it.
        #[arg(long = "external-address", value_name = "ADDRESS")]
        external_address: Option<String>,
        /// The data space group of its instances.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        dataspacegroup: Option<u32>,
        /// The grid chooses it, although -like says otherwise.
        #[arg(long, conflicts_with = "dataspacegroup")]
        nodataspacegroup: bool,
        /// What is not said is as on this host.
        #[arg(long, value_name = "HOST")]
        like: Option<String>,
        /// With installations and instances like those of that one.
        #[arg(long, requires = "like")]
        cascade: bool,
        /// For people.
        #[arg(long)]
        comment: Option<String>,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// Take a host out of the model.
    HostDelete {
        /// Its name.
        name: String,
        /// With its installations and instances. Their elements move to others first.
        #[arg(long)]
        cascade: bool,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
    /// List the hosts of the model.
    HostList(VersionArgs),
    /// Write into the model where the programs are on a host.
    InstallationCreate {
        /// Which.
        #[command(flatten)]
        which: InstallationArgs,
        /// Their directory.
        #[arg(long, value_name = "DIRECTORY")]
        location: String,
    },
    /// Take an installation that no instance is run from out of the model.
    InstallationDelete(InstallationArgs),
    /// List the installations of the model.
    InstallationList(VersionArgs),
    /// List the instances of the model.
    InstanceList(VersionArgs),
    /// Print a configuration file for an instance of the model.
    InstanceConfigExport {
        /// HOST[.INSTANCE].
        instance: String,
    },
    /// List the versions of the model that are kept.
    ModelList,
    /// Show the lines in which two versions differ. Default: the current one and the latest; one that is named is compared with the latest.
    ModelCompare {
        /// What is being written.
        #[arg(long)]
        latest: bool,
        /// What was applied last.
        #[arg(long)]
        current: bool,
        /// That with this number; may be given twice.
        #[arg(long, value_name = "N")]
        version: Vec<u64>,
    },
    /// Write a version of the model as JSON.
    ModelExport {
        /// Which.
        #[command(flatten)]
        version: VersionArgs,
        /// Default: standard output.
        file: Option<PathBuf>,
    },
    /// Make the latest version what a file of modelExport says, in place of all that is not applied yet.
    ModelImport {
        /// The file.
        file: PathBuf,
        /// Whether and how it is carried out.
        #[command(flatten)]
        apply: ApplyArgs,
    },
}

/// Names an installation.
#[derive(Clone, Debug, Args)]
pub struct InstallationArgs {
    /// Its host.
    #[arg(value_name = "HOST", required_unless_present = "host", conflicts_with = "host")]
    pub on: Option<String>,
    /// The same.
    #[arg(long)]
    pub host: Option<String>,
    /// Its name there.
    #[arg(long, value_name = "NAME", default_value = "installation1")]
    pub installation: String,
}

/// Names a version of the model.
#[derive(Clone, Copy, Debug, Default, Args)]
#[group(multiple = false)]
pub struct VersionArgs {
    /// What is being written. This is the default.
    #[arg(long)]
    pub latest: bool,
    /// What was applied last.
    #[arg(long)]
    pub current: bool,
    /// That with this number.
    #[arg(long, value_name = "N")]
    pub version: Option<u64>,
}
