//! Generates the pages of `docs/reference` from the help texts, and checks that the committed pages are current.

use std::path::PathBuf;

use clap::{Arg, Command};
use quorate_admin::cli::help;

use crate::config::keys_by_section;
use crate::metrics;

/// With this variable set, the tests write the pages instead of comparing them.
const UPDATE_VARIABLE: &str = "QUORATE_UPDATE_REFERENCE";

const WIDTH: usize = 120;

/// A Markdown page under construction.
struct Page(String);

impl Page {
    fn new(title: &str, source: &str) -> Self {
        Self(format!("<!-- Generated from {source}. To update: {} -->\n\n# {title}\n", update_command()))
    }

    fn heading(&mut self, level: usize, title: &str) {
        self.0 += &format!("\n{} {title}\n", "#".repeat(level));
    }

    fn paragraph(&mut self, text: &str) {
        self.0 += &format!("\n{}\n", wrap(text, ""));
    }

    fn list(&mut self, items: impl IntoIterator<Item = String>) {
        let items: String = items.into_iter().map(|item| wrap(&format!("- {item}"), "  ") + "\n").collect();
        if !items.is_empty() {
            self.0 += &format!("\n{items}");
        }
    }

    fn table<const N: usize>(&mut self, headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
        self.0 += &format!("\n| {} |\n|{}\n", headings.join(" | "), "---|".repeat(N));
        self.0.extend(rows.into_iter().map(|row| format!("| {} |\n", row.join(" | "))));
    }

    fn code(&mut self, language: &str, lines: impl IntoIterator<Item = String>) {
        self.0 += &format!("\n```{language}\n{}\n```\n", Vec::from_iter(lines).join("\n"));
    }

    fn check(self, name: &str) {
        // Read at run time, because clones can share one target directory.
        let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this test"));
        let directory = package.join("../docs/reference");
        let path = directory.join(name);
        if std::env::var_os(UPDATE_VARIABLE).is_some() {
            std::fs::create_dir_all(&directory).expect("docs is writable");
            std::fs::write(&path, &self.0).expect("the page is writable");
        }
        let committed = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(committed == self.0, "docs/reference/{name} is out of date. Regenerate it: {}", update_command());
    }
}

fn update_command() -> String {
    format!("{UPDATE_VARIABLE}=1 make test-quick")
}

/// Reflows text to [`WIDTH`], with `indent` before all lines but the first.
fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= WIDTH => *line += &format!(" {word}"),
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

/// clap removes the final period of a one-paragraph help text.
fn sentence(text: impl ToString) -> String {
    format!("{}.", text.to_string().trim_end_matches('.'))
}

/// How an argument is written, such as `--wait[=SECONDS]`.
fn syntax(argument: &Arg) -> String {
    let id = argument.get_id().as_str().to_uppercase();
    let value = argument.get_value_names().map_or(id, |names| names[0].to_string());
    let flag = argument.get_short().map(|short| format!("-{short}"));
    match flag.or(argument.get_long().map(|long| format!("--{long}"))) {
        None if argument.is_required_set() => value,
        None => format!("[{value}]"),
        Some(flag) if !argument.get_action().takes_values() => flag,
        Some(flag) if argument.is_require_equals_set() => format!("{flag}[={value}]"),
        Some(flag) => format!("{flag} {value}"),
    }
}

fn describe(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).expect("every argument has help");
    let mut text = format!("`{}`: {}", syntax(argument), sentence(help));
    if argument.get_action().takes_values() {
        let values = Vec::from_iter(argument.get_possible_values().iter().map(|it| format!("`{}`", it.get_name())));
        if !values.is_empty() {
            text += &format!(" One of {}.", values.join(", "));
        }
        if let Some(default) = argument.get_default_values().first().filter(|_| !argument.is_hide_default_value_set()) {
            text += &format!(" Default: `{}`.", default.display());
        }
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(" Environment variable: `{}`.", variable.display());
    }
    text
}

fn describe_command(page: &mut Page, command: &Command, examples: &[&str]) {
    let name = command.get_name();
    page.heading(3, name);
    page.paragraph(&sentence(command.get_long_about().or(command.get_about()).expect("every command has help")));
    let required = command.get_arguments().filter(|it| !it.is_positional() && it.is_required_set());
    let usage: String = command.get_positionals().chain(required).map(|it| format!(" {}", syntax(it))).collect();
    let has_options = command.get_arguments().any(|it| !it.is_positional() && !it.is_required_set());
    if command.get_arguments().next().is_some() {
        page.paragraph(&format!("Usage: `{name}{usage}{}`", if has_options { " [OPTIONS]" } else { "" }));
    }
    let options = command.get_arguments().filter(|it| !it.is_positional());
    page.list(command.get_positionals().chain(options).map(describe));
    page.code("sh", examples.iter().map(|arguments| help::example(name, arguments)));
}

#[test]
fn the_admin_commands_page_is_current() {
    let grammar = help::command();
    let mut page = Page::new("quorate-admin commands", "admin/src/cli*");
    page.paragraph("`quorate-admin COMMAND --help` prints the same information as this page.");
    page.table(
        ["Task", "Commands"],
        help::GROUPS.iter().map(|group| {
            let links = group.commands.iter().map(|(name, _)| format!("[{name}](#{})", name.to_lowercase()));
            [group.title.to_owned(), Vec::from_iter(links).join(", ")]
        }),
    );
    page.heading(2, "Conventions");
    help::CONVENTIONS.iter().for_each(|paragraph| page.paragraph(paragraph));
    page.heading(2, "Global options");
    page.list(grammar.get_arguments().map(describe));
    for group in help::GROUPS {
        page.heading(2, group.title);
        for (name, examples) in group.commands {
            describe_command(&mut page, grammar.find_subcommand(name).expect("it is defined"), examples);
        }
    }
    page.check("admin-commands.md");
}

#[test]
fn the_configuration_page_is_current() {
    let mut page = Page::new("Configuration keys", "node/config/src/keys.rs");
    page.paragraph(
        "An instance reads its configuration from the TOML file given to `quorate start --config FILE`. Every key is \
         also a flag, with `-` in place of `_` (`--sql-listen`), and a flag overrides the file. To change a key, edit \
         the file and restart the instance. `quorate check FILE…` checks files without starting anything.",
    );
    page.paragraph(
        "Times need a unit (`150ms`, `5s`, `10min`, `1h`). Sizes are in bytes unless they have a unit (`512MiB`). \
         Booleans are `true` or `false`; `\"on\"` and `\"off\"` work too. Lists are TOML arrays or comma-separated \
         text.",
    );
    for section in Vec::from_iter(keys_by_section()).chunk_by(|left, right| left.0 == right.0) {
        let keys = || section.iter().map(|(_, key)| key);
        page.heading(2, section[0].0);
        page.table(
            ["Key", "Default", "Value", "Meaning"],
            keys().map(|key| {
                let name = format!("`{}`", key.name);
                [name.as_str(), key.default.unwrap_or("–"), key.value, key.summary()].map(str::to_owned)
            }),
        );
        let detailed = keys().filter(|key| !key.details().is_empty());
        page.list(detailed.map(|key| format!("`{}`: {}", key.name, key.details())));
    }
    page.check("configuration.md");
}

#[test]
fn the_metrics_page_is_current() {
    let mut page = Page::new("Metrics", "node/src/metrics.rs");
    page.paragraph(
        "Each instance serves these metrics in the Prometheus text format at `/metrics` on its `http_listen` address. \
         Grid, database and element metrics appear once the instance has joined a grid. Alert rules and a Grafana \
         dashboard are in [packaging/](../../packaging).",
    );
    for (title, section) in metrics::SECTIONS {
        page.heading(2, title);
        page.table(
            ["Metric", "Type", "Labels", "Meaning"],
            section.iter().map(|metric| {
                let (name, labels) = (format!("`{}`", metric.name), metric.labels.join(", "));
                [name.as_str(), metric.kind, labels.as_str(), metric.help].map(str::to_owned)
            }),
        );
    }
    page.paragraph("This query gives the replication lag of each element, in log entries:");
    let applied = metrics::ELEMENT_APPLIED_INDEX.name;
    let lag =
        format!("max by (database, replica_set) ({applied})\n  - on (database, replica_set) group_right {applied}");
    page.code("promql", [lag]);
    page.check("metrics.md");
}
