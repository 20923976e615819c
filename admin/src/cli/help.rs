//! The layout of `--help`: commands grouped by task, examples, and the conventions that all commands share.
//!
//! Every command is in exactly one group and has an example that parses. The manual pages and the command reference
//! are generated from [`command`] too.

use std::fmt::Display;

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;
use crate::style::wrap;

/// Width of help text. Option help is indented by clap, so it gets less.
const WIDTH: usize = 100;
const OPTION_WIDTH: usize = 80;

/// Commands that serve one task.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// Heading in the help and in the reference.
    pub title: &'static str,
    /// The name of each command, with the arguments of its examples.
    pub commands: &'static [(&'static str, &'static [&'static str])],
}

/// All commands, in the order of the help.
pub const GROUPS: &[Group] = &[
    Group {
        title: "Set up and upgrade a grid",
        commands: &[
            ("gridCreate", &["grid1 -k 3"]),
            ("gridSecure", &["--password-file password.txt"]),
            ("gridRevoke", &["5f2b8c0e7a914d63b1c4e9f07a3d6258"]),
            ("gridOptions", &["", "--settings postgresql --rebuild-after 300"]),
            ("gridUpgrade", &["", "--finalize"]),
            ("configCheck", &[""]),
            ("version", &[""]),
        ],
    },
    Group {
        title: "Manage databases",
        commands: &[
            ("dbCreate", &["shop --replica-sets 3 --isolation readCommitted --wait"]),
            ("dbOpen", &["shop --wait=60"]),
            ("dbClose", &["shop --wait"]),
            ("dbLoad", &["shop --wait=600"]),
            ("dbUnload", &["shop --wait"]),
            ("dbDestroy", &["shop --wait", "shop --instance gamma"]),
            ("dbDurability", &["shop 0"]),
        ],
    },
    Group {
        title: "Monitor",
        commands: &[
            ("dbStatus", &["shop --all", "--watch"]),
            ("dbList", &[""]),
            ("gridDisplay", &[""]),
            ("gridEvents", &["--last 100"]),
            ("gridDiagnose", &[""]),
            ("failoverLog", &["--last 10"]),
            ("dbVerify", &["shop", "shop --orphans"]),
            ("dbAdvise", &["shop", "shop --replica-sets 12"]),
        ],
    },
    Group {
        title: "Manage sessions and transactions",
        commands: &[
            ("xactList", &["shop"]),
            ("xactRollback", &["shop 1.4.17.5"]),
            ("dbDisconnect", &["shop --transactional --wait=30"]),
            ("dbDisconnectStatus", &["shop"]),
        ],
    },
    Group {
        title: "Back up, restore, export and import",
        commands: &[
            ("dbBackup", &["shop --to /mnt/backups", "shop --to s3://bucket/quorate --continuous --keep-hours 168"]),
            (
                "dbRestore",
                &["shop --from /mnt/backups --list", "shop --from /mnt/backups --time 2026-12-24T14:03 --as shop_old"],
            ),
            ("dbBackupDelete", &["shop --from /mnt/backups --before 2026-12-01T00:00 --dry-run"]),
            (
                "gridBackup",
                &[
                    "--to /mnt/backups --keep 7 --key-file /etc/quorate/backup.key",
                    "--to /mnt/backups --every 24h --start 02:00 --keep 7",
                ],
            ),
            ("gridRestore", &["--from /mnt/backups --key-file /etc/quorate/backup.key"]),
            ("dbExport", &["shop --to ./out --format parquet"]),
            ("dbImport", &["shop --from ./out --table customer"]),
        ],
    },
    Group {
        title: "Keep a standby in another grid",
        commands: &[
            ("dbStandby", &["shop --from s3://bucket/quorate", "shop --rejoin ./unshipped"]),
            ("dbSwitchover", &["shop --to west1:7510,west2:7510"]),
            ("dbDemote", &["shop"]),
            ("dbPromote", &["shop", "shop --force"]),
        ],
    },
    Group {
        title: "Start, stop, add and replace instances",
        commands: &[
            ("instanceExec", &["status", "restart --only gamma"]),
            ("instanceStop", &["gamma --drain --wait"]),
            ("instanceCreate", &["delta --apply"]),
            ("instanceDelete", &["gamma --apply --wait"]),
            ("instanceReplace", &["gamma --host delta --apply"]),
        ],
    },
    Group {
        title: "Scale, rebalance and recover data",
        commands: &[
            (
                "dbDistribute",
                &["shop --replica-sets 6 --apply", "shop --evict host4 --evict host5 --evict host6 --dry-run"],
            ),
            ("gridModify", &["-k 5 --apply --wait"]),
            ("gridBalance", &["", "--start --bandwidth 50"]),
            ("dbSwitch", &["shop beta --only 1"]),
            ("dbRevive", &["shop --dry-run"]),
        ],
    },
    Group {
        title: "Repair or change the management instances",
        commands: &[
            ("mgmtStatus", &[""]),
            ("mgmtExamine", &[""]),
            ("mgmtActiveSwitch", &["beta"]),
            ("mgmtStandbyStart", &["delta"]),
            ("mgmtStandbyStop", &["gamma"]),
            ("mgmtActiveStart", &["--at alpha:7510"]),
        ],
    },
    Group {
        title: "Edit the model (the planned topology)",
        commands: &[
            ("modelApply", &["--dry-run", "--wait"]),
            ("modelList", &[""]),
            ("modelCompare", &["--version 3 --current"]),
            ("modelExport", &["--current model.json"]),
            ("modelImport", &["model.json --dry-run"]),
            ("hostCreate", &["delta --address 10.0.0.4 --like gamma --cascade"]),
            ("hostDelete", &["gamma --cascade"]),
            ("hostList", &[""]),
            ("installationCreate", &["delta --location /usr/bin"]),
            ("installationDelete", &["delta"]),
            ("installationList", &[""]),
            ("instanceList", &["--current"]),
            ("instanceConfigExport", &["delta"]),
        ],
    },
];

/// Paragraphs that apply to all commands.
pub const CONVENTIONS: &[&str] = &[
    "Command and option names are case-insensitive, and options take one dash or two: `-replicaSets` is the same as \
     `--replica-sets`. Names of databases, hosts and instances are case-sensitive.",
    "Most commands that change something record the desired state and return immediately. Add `--wait` to wait until \
     that state is reached. The wait fails if a step fails, if another command changes the desired state, or if the \
     grid does not respond for 30 s. Except with dbClose, it also waits for instances that are down, so scripts should \
     use `--wait=SECONDS`.",
    "Repeating a command is safe. If the desired state is already recorded, dbLoad, dbUnload and a dbDestroy in \
     progress exit with 0, and dbDisconnect starts again. dbCreate, dbOpen, dbClose and a completed dbDestroy exit \
     with 1, unless there is a failed step to retry.",
    "Exit codes: 0 success, 1 refused or failed, 2 usage error, 3 grid unreachable (or only its last known state was \
     shown), 4 `--wait` timed out (the change continues).",
];

const FIRST_STEPS: &str = "\
First steps:
  quorate-admin gridCreate grid1 -k 3     create a grid with three copies of every row
  quorate-admin dbCreate demo --wait      create and load a database
  quorate-admin dbOpen demo --wait        allow clients to connect
  quorate-admin dbStatus demo --all       check its health

Run `quorate-admin COMMAND --help` for the options and examples of a command.";

/// The command line of an example in [`GROUPS`].
#[must_use]
pub fn example(name: &str, arguments: &str) -> String {
    format!("quorate-admin {name} {arguments}").trim_end().to_owned()
}

/// The grammar of [`Cli`] with its complete help.
#[must_use]
pub fn command() -> Command {
    let mut root = Cli::command().mut_args(|option| wrap_option(option).help_heading("Global options"));
    let commands = || GROUPS.iter().flat_map(|group| group.commands);
    for (name, examples) in commands() {
        let lines: String = examples.iter().map(|arguments| format!("\n  {}", example(name, arguments))).collect();
        root = root.mut_subcommand(name, |command| {
            let description = command.get_long_about().map(|text| wrap_paragraphs(text, WIDTH));
            let command = command.mut_args(wrap_option).after_help(format!("Examples:{lines}"));
            match description {
                Some(description) => command.long_about(description),
                None => command,
            }
        });
    }
    // clap cannot group subcommands, so the template lists them itself.
    let heading = *root.get_styles().get_header();
    let name_width = commands().map(|(name, _)| name.len()).max().unwrap_or_default();
    let mut list = String::new();
    for group in GROUPS {
        list += &format!("\n{heading}{}:{heading:#}\n", group.title);
        for (name, _) in group.commands {
            let about = root.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            list += &format!("  {name:name_width$}  {about}\n");
        }
    }
    let conventions = wrap_paragraphs(&CONVENTIONS.join("\n\n"), WIDTH);
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    );
    root.help_template(template).after_help(FIRST_STEPS).after_long_help(format!("{conventions}\n\n{FIRST_STEPS}"))
}

fn wrap_option(mut option: Arg) -> Arg {
    if let Some(help) = option.get_help().map(|text| wrap_paragraphs(text, OPTION_WIDTH)) {
        option = option.help(help);
    }
    if let Some(help) = option.get_long_help().map(|text| wrap_paragraphs(text, OPTION_WIDTH)) {
        option = option.long_help(help);
    }
    option
}

fn wrap_paragraphs(text: &impl Display, width: usize) -> String {
    text.to_string().lines().flat_map(|line| wrap("", line, width)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::FromArgMatches as _;

    use super::*;
    use crate::argv::normalise;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|group| group.commands).map(|(name, _)| *name).collect();
        let grammar = Cli::command();
        let mut defined: Vec<_> = grammar.get_subcommands().map(Command::get_name).collect();
        grouped.sort_unstable();
        defined.sort_unstable();
        assert_eq!(grouped, defined);
    }

    #[test]
    fn every_command_has_an_example_that_parses() {
        let grammar = command();
        for (name, examples) in GROUPS.iter().flat_map(|group| group.commands) {
            assert!(!examples.is_empty(), "{name} has no example");
            for line in examples.iter().map(|arguments| example(name, arguments)) {
                let argv = normalise(&grammar, line.split(' ').map(OsString::from).collect());
                let parsed = grammar.clone().try_get_matches_from(argv).and_then(|found| Cli::from_arg_matches(&found));
                let cli = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
                assert!(cli.watch.is_none() || cli.command.is_read_only(), "{line}");
            }
        }
    }

    #[test]
    fn help_shows_the_groups_and_the_examples() {
        let mut grammar = command();
        let overview = grammar.render_help().to_string();
        for group in GROUPS {
            assert!(overview.contains(&format!("\n{}:\n  {} ", group.title, group.commands[0].0)), "{overview}");
            for (name, examples) in group.commands {
                let help = grammar.find_subcommand_mut(name).expect("it is defined").render_long_help().to_string();
                assert!(help.contains(&example(name, examples[0])), "{help}");
            }
        }
    }
}
