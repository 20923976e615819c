//! The grammar of `dbDistribute`, in which `-replaceWith` belongs to the option before it.

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, Error, FromArgMatches};
use quorate_proto::admin::{Departure, SlotMove};

/// The arguments of `dbDistribute`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("action")), group(ArgGroup::new("marks").multiple(true).args(["add", "remove", "evict", "replica_sets", "balance", "slots"])))]
pub struct DistributeArgs {
    /// Name of the database.
    pub database: String,
    /// Show the distribution map, pending changes and progress (the default).
    #[arg(long)]
    pub list: bool,
    /// Add HOST[.INSTANCE], or `all` instances without an element; may be repeated. Every k added instances form a new
    /// replica set.
    #[arg(long, value_name = "INSTANCE")]
    pub add: Vec<String>,
    /// Instances that go.
    #[command(flatten)]
    pub departures: Departures,
    /// With --remove or --evict: affect only replica set N; may be repeated.
    #[arg(long, value_name = "N", requires = "going")]
    pub only: Vec<u32>,
    /// Change the number of replica sets to N. The grid places them.
    #[arg(long = "replica-sets", value_name = "N", conflicts_with = "balance")]
    pub replica_sets: Option<u32>,
    /// Choose the number of replica sets from the database's size and current load.
    #[arg(long)]
    pub balance: bool,
    /// Move each slot to the replica set with number N, as `dbAdvise` proposes.
    #[arg(long, value_name = "SLOT=N,…", value_delimiter = ',', value_parser = slot_move)]
    pub slots: Vec<SlotMove>,
    /// Apply all pending changes.
    #[arg(long, group = "action")]
    pub apply: bool,
    /// Show what --apply would do without changing anything.
    #[arg(long = "dry-run")]
    pub dry_run: bool,
    /// With --apply or --dry-run: move slots even if the disks seem too small for their rows.
    #[arg(long)]
    pub force: bool,
    /// Discard the pending changes.
    #[arg(long, group = "action", conflicts_with_all = ["marks", "dry_run"])]
    pub reset: bool,
    /// After a failed --apply: report its outcome. A paused distribution is rolled back.
    #[arg(long, group = "action", conflicts_with_all = ["marks", "dry_run"])]
    pub resync: bool,
    /// Stop moving rows until --resume.
    #[arg(long, group = "action", conflicts_with_all = ["marks", "dry_run", "wait"])]
    pub pause: bool,
    /// Resume a paused distribution.
    #[arg(long, group = "action", conflicts_with_all = ["marks", "dry_run"])]
    pub resume: bool,
    /// Roll back the distribution in progress.
    #[arg(long, group = "action", conflicts_with_all = ["marks", "dry_run"])]
    pub cancel: bool,
    /// Limit row movement to this many MiB per second from now on; 0 means no limit.
    #[arg(long, value_name = "MIB", conflicts_with = "dry_run")]
    pub bandwidth: Option<u32>,
    /// How to go about it.
    #[command(flatten)]
    pub manner: ConfirmArgs,
}

fn slot_move(text: &str) -> Result<SlotMove, &'static str> {
    let numbers = text.split_once('=').and_then(|(slot, set)| Some((slot.parse().ok()?, set.parse().ok()?)));
    let (slot, replica_set) = numbers.ok_or("expected a slot and the number of a replica set, as in 17=3")?;
    Ok(SlotMove { slot, replica_set })
}

/// Whether a change of replica sets asks before it gives rows up, and how long it is waited for.
#[derive(Clone, Copy, Debug, Args)]
pub struct ConfirmArgs {
    /// Accept the loss of rows without asking. Confirms that the unreachable machines are permanently off.
    #[arg(long)]
    pub yes: bool,
    /// Wait for completion (the default), at most SECONDS if given and not 0.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "0")]
    pub wait: Option<u64>,
    /// Return immediately.
    #[arg(long, conflicts_with = "wait")]
    pub nowait: bool,
}

impl DistributeArgs {
    /// The value in the gRPC request.
    #[must_use]
    pub fn action(&self) -> &'static str {
        let actions = [
            (self.dry_run, "dry-run"),
            (self.apply, "apply"),
            (self.reset, "reset"),
            (self.resync, "resync"),
            (self.pause, "pause"),
            (self.resume, "resume"),
            (self.cancel, "cancel"),
        ];
        actions.into_iter().find_map(|(given, word)| given.then_some(word)).unwrap_or_default()
    }
}

/// `-remove` and `-evict`, each with its `-replaceWith`.
#[derive(Clone, Debug, Default)]
pub struct Departures {
    /// Their rows are kept.
    pub remove: Vec<Departure>,
    /// Their rows are given up.
    pub evict: Vec<Departure>,
}

impl Args for Departures {
    fn augment_args(command: Command) -> Command {
        let named = |name, help| Arg::new(name).long(name).value_name("INSTANCE").action(ArgAction::Append).help(help);
        command
            .arg(named(
                "remove",
                "Remove the replica sets whose copies are all on the named instances. Their rows move to other sets",
            ))
            .arg(named(
                "evict",
                "Drop the replica sets whose copies are all on the named instances. Their rows are lost",
            ))
            .arg(named(
                "replace-with",
                "Replace the instance of the preceding --remove (rows are copied) or --evict (starts empty)",
            ))
            .group(ArgGroup::new("going").multiple(true).args(["remove", "evict"]))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Departures {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = |name| {
            let values = matches.get_many::<String>(name).into_iter().flatten();
            matches.indices_of(name).into_iter().flatten().zip(values).map(move |(place, value)| (place, name, value))
        };
        let mut all: Vec<_> = ["remove", "evict", "replace-with"].into_iter().flat_map(given).collect();
        all.sort_unstable();
        let (mut departures, mut all) = (Self::default(), all.into_iter().peekable());
        while let Some((_, option, instance)) = all.next() {
            let replacement = all.next_if(|(_, next, _)| *next == "replace-with").map(|(.., new)| new.clone());
            let departure = Departure { instance: instance.clone(), replacement };
            match option {
                "remove" => departures.remove.push(departure),
                "evict" => departures.evict.push(departure),
                _ => {
                    let text = "each -replaceWith must directly follow its own -remove or -evict\n";
                    return Err(Error::raw(ErrorKind::ArgumentConflict, text));
                }
            }
        }
        Ok(departures)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        Self::from_arg_matches(matches).map(|departures| *self = departures)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::cli::{Cli, Command};

    #[test]
    fn a_replacement_belongs_to_the_option_before_it() {
        let parse = |options: &str| {
            Cli::try_parse_from(format!("a dbDistribute demo {options}").split(' ')).map(|cli| cli.command)
        };
        let Ok(Command::DbDistribute(args)) = parse("--evict a --remove b --replace-with c --evict d --replace-with e")
        else {
            panic!("it is not understood");
        };
        let pairs: Vec<_> = args.departures.evict.iter().chain(&args.departures.remove).collect();
        let pairs: Vec<_> = pairs.iter().map(|one| (one.instance.as_str(), one.replacement.as_deref())).collect();
        assert_eq!(pairs, [("a", None), ("d", Some("e")), ("b", Some("c"))]);
        for wrong in [
            "--replace-with a --evict b",
            "--evict a --replace-with b --replace-with c",
            "--only 1",
            "--add a --reset",
            "--slots 1=2,3",
            "--slots 1=2 --reset",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
