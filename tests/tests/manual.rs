//! Checks the repository's Markdown files: links resolve, the contents list every page, prose is wrapped, and the page
//! of differences agrees with the measured list of what Quorate lacks.
//!
//! The parser handles only what the manual uses: `#` headings, fenced and indented code, and inline links. Anchors
//! follow GitHub's rules. Links to other sites are not checked.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const MAX_COLUMNS: usize = 120;
/// The table of contents, which also decides what `scripts/build-docs` publishes.
const SUMMARY: &str = "docs/SUMMARY.md";

/// The text of each Markdown file, by its path relative to the repository.
type Pages = BTreeMap<String, String>;

/// Read at run time, because clones can share one compiled test.
fn root() -> PathBuf {
    let tests = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this test");
    Path::new(&tests).parent().unwrap().to_owned()
}

fn pages() -> Pages {
    let root = root();
    let (mut pages, mut folders) = (Pages::new(), vec![root.clone()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy();
            if name.starts_with('.') || ["target", "dist", "node_modules"].contains(&name.as_ref()) {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if name.ends_with(".md") {
                let relative = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
                pages.insert(relative, std::fs::read_to_string(&path).unwrap());
            }
        }
    }
    assert!(pages.contains_key("README.md"), "{} is not the repository", root.display());
    pages
}

/// The lines outside code blocks, with their numbers.
fn prose(text: &str) -> Vec<(usize, &str)> {
    let mut lines = Vec::new();
    let (mut fenced, mut in_paragraph) = (false, false);
    for (number, line) in (1..).zip(text.lines()) {
        let is_fence = line.trim_start().starts_with("```");
        fenced ^= is_fence;
        // An indented line that follows prose continues a paragraph or a list item.
        let is_code = is_fence || fenced || (line.starts_with("    ") && !in_paragraph);
        in_paragraph = !is_code && !line.trim().is_empty();
        if in_paragraph {
            lines.push((number, line));
        }
    }
    lines
}

/// The targets of relative links and images, with their line numbers.
fn links(text: &str) -> Vec<(usize, &str)> {
    let mut links = Vec::new();
    let (mut in_code_span, mut previous) = (false, 0);
    for (number, line) in prose(text) {
        // A code span can continue on the next line, but not in the next paragraph.
        in_code_span &= number == previous + 1;
        previous = number;
        for (index, part) in line.split('`').enumerate() {
            in_code_span ^= index > 0;
            if !in_code_span {
                let targets = part.split("](").skip(1).filter_map(|rest| rest.split([')', ' ']).next());
                links.extend(targets.filter(|target| !target.contains(':')).map(|target| (number, target)));
            }
        }
    }
    links
}

/// The anchors of a page's headings. Repeated headings get the suffixes `-1`, `-2` and so on.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose(text).into_iter().filter(|(_, line)| line.starts_with('#')) {
        let Some(title) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let mut slug = title.trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The path and anchor that a link on `page` points to, or `None` if it leaves the repository.
fn resolve<'t>(page: &str, target: &'t str) -> Option<(String, Option<&'t str>)> {
    let (path, anchor) = target.split_once('#').map_or((target, None), |(path, anchor)| (path, Some(anchor)));
    if path.is_empty() {
        return Some((page.to_owned(), anchor));
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            name => parts.push(name),
        }
    }
    Some((parts.join("/"), anchor))
}

fn broken_links(pages: &Pages, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut broken = Vec::new();
    for (page, text) in pages {
        for (number, target) in links(text) {
            let resolves = match resolve(page, target) {
                Some((path, Some(anchor))) => pages.get(&path).is_some_and(|text| anchors(text).contains(anchor)),
                Some((path, None)) => exists(&path),
                None => false,
            };
            if !resolves {
                broken.push(format!("{page}:{number}: {target}"));
            }
        }
    }
    broken
}

fn unreachable_pages(pages: &Pages) -> Vec<String> {
    let (mut reached, mut pending) = (BTreeSet::new(), vec!["README.md".to_owned()]);
    while let Some(page) = pending.pop() {
        let Some(text) = pages.get(&page) else { continue };
        if reached.insert(page.clone()) {
            for (path, _) in links(text).into_iter().filter_map(|(_, target)| resolve(&page, target)) {
                // A link to a folder shows its README.
                pending.extend([format!("{path}/README.md"), path]);
            }
        }
    }
    pages.keys().filter(|page| page.starts_with("docs/") && !reached.contains(*page)).cloned().collect()
}

/// The pages of the manual, and those that it links to, that the table of contents lacks.
fn unlisted_pages(pages: &Pages) -> Vec<String> {
    let targets = |page: &str| -> BTreeSet<String> {
        let text = pages.get(page).map_or("", String::as_str);
        links(text).into_iter().filter_map(|(_, target)| Some(resolve(page, target)?.0)).collect()
    };
    let listed = targets(SUMMARY);
    let linked: BTreeSet<String> = listed.iter().flat_map(|page| targets(page)).collect();
    let belongs = |page: &String| page != SUMMARY && (page.starts_with("docs/") || linked.contains(page));
    pages.keys().filter(|page| belongs(page) && !listed.contains(*page)).cloned().collect()
}

/// Whether a line holds one link and otherwise only punctuation or a list marker, so that wrapping cannot shorten it.
fn is_lone_link(line: &str) -> bool {
    let line = line.trim_matches(|c: char| !c.is_alphabetic() && c != '[' && c != ')');
    let is_url = line.contains("://") && !line.contains(' ');
    let is_link = line.starts_with('[')
        && line.ends_with(')')
        && line.split_once("](").is_some_and(|(_, target)| !target.contains(' '));
    is_url || is_link
}

/// The numbers of the prose lines that are too long. Table rows cannot be wrapped.
fn long_lines(text: &str) -> Vec<usize> {
    let too_long =
        |line: &str| line.chars().count() > MAX_COLUMNS && !line.trim_start().starts_with('|') && !is_lone_link(line);
    prose(text).into_iter().filter(|(_, line)| too_long(line)).map(|(number, _)| number).collect()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Where the page of differences contradicts `missing`, the list that `make catalogs` measures against PostgreSQL.
fn contradictions(page: &str, missing: &str) -> Vec<String> {
    let section = page.split("\n## ").find(|section| section.starts_with("Missing statements, types and catalogs"));
    let (mut found, mut lacked) = (Vec::new(), BTreeSet::new());
    for list in missing.split("\n## ").skip(1) {
        let (subject, names) = (list.split(':').next().unwrap(), list.split_once('\n').unwrap().1);
        let names = BTreeSet::from_iter(names.split(',').map(str::trim).filter(|name| !name.is_empty()));
        // The page only links to the long list of functions.
        if subject != "Functions" {
            let row = section.unwrap_or("").lines().find(|line| line.starts_with(&format!("| {subject} |")));
            let listed = BTreeSet::from_iter(code_spans(row.unwrap_or("")));
            found.extend(names.difference(&listed).map(|name| format!("{name} is missing, but not listed")));
            found.extend(listed.difference(&names).map(|name| format!("{name} is listed, but not missing")));
        }
        lacked.extend(names);
    }
    let features = page.split("\n## ").find(|section| section.starts_with("Features")).unwrap();
    let supported = features.lines().filter_map(|row| row.split(" | ").nth(1)).flat_map(code_spans);
    found
        .extend(supported.filter(|name| lacked.contains(name)).map(|name| format!("{name} is missing, but supported")));
    found
}

#[test]
fn the_differences_agree_with_what_is_missing() {
    let read = |path| std::fs::read_to_string(root().join(path)).unwrap();
    let found = contradictions(&read("docs/sql/differences.md"), &read("tests/regress/missing.txt"));
    assert!(found.is_empty(), "docs/sql/differences.md contradicts tests/regress/missing.txt:\n{}", found.join("\n"));
}

#[test]
fn the_check_of_differences_finds_planted_mistakes() {
    let page = "\n## Features\n| Text | `upper`, `to_ascii` | `box` |\n\
                \n## Missing statements, types and catalogs\n| Types | `box`, `point` |\n";
    let missing = "\n## Types: 2 of 9\n\nbox,\ncircle\n\n## Functions: 1 of 9\n\nto_ascii\n";
    let expected =
        ["circle is missing, but not listed", "point is listed, but not missing", "to_ascii is missing, but supported"];
    assert_eq!(contradictions(page, missing), expected);
}

#[test]
fn links_and_anchors_resolve() {
    let broken = broken_links(&pages(), |path| root().join(path).exists());
    assert!(broken.is_empty(), "links to a missing file or heading:\n{}", broken.join("\n"));
}

#[test]
fn every_page_is_reachable_from_the_readme() {
    let unreachable = unreachable_pages(&pages());
    assert!(unreachable.is_empty(), "no chain of links leads from README.md to:\n{}", unreachable.join("\n"));
}

#[test]
fn the_summary_lists_every_page() {
    let unlisted = unlisted_pages(&pages());
    assert!(unlisted.is_empty(), "{SUMMARY} does not list:\n{}", unlisted.join("\n"));
}

#[test]
fn the_summary_check_finds_planted_mistakes() {
    let pages =
        [(SUMMARY, "- [a](a.md)"), ("docs/a.md", "[b](../b.md)"), ("b.md", ""), ("c.md", ""), ("docs/new.md", "")];
    let pages: Pages = pages.map(|(page, text)| (page.to_owned(), text.to_owned())).into();
    assert_eq!(unlisted_pages(&pages), ["b.md", "docs/new.md"]);
}

#[test]
fn prose_is_wrapped() {
    let mut long = Vec::new();
    for (page, text) in pages() {
        long.extend(long_lines(&text).into_iter().map(|number| format!("{page}:{number}")));
    }
    assert!(long.is_empty(), "lines longer than {MAX_COLUMNS} columns:\n{}", long.join("\n"));
}

#[test]
fn the_link_checks_find_planted_mistakes() {
    let readme = "[a](docs/a.md#whats-in-pg_class) [`b`](docs/b/) [site](https://example.org) `x[1](code)`\n\
        [wrapped\ntext](docs/gone.md) [c](docs/a.md#comment) [d](../outside.md)\n";
    let pages = [
        ("README.md", readme),
        ("docs/a.md", "# What's in `pg_class`?\n```sh\n# comment\n[x](code)\n```\n## B\n## B\n[b](#b-1) [c](#b-2)\n"),
        ("docs/b/README.md", "[up](../../README.md)\n"),
        ("docs/orphan.md", "[self](orphan.md)\n"),
    ];
    let pages: Pages = pages.map(|(page, text)| (page.to_owned(), text.to_owned())).into();
    assert_eq!(
        broken_links(&pages, |path| pages.contains_key(path) || path == "docs/b"),
        [
            "README.md:3: docs/gone.md",
            "README.md:3: docs/a.md#comment",
            "README.md:3: ../outside.md",
            "docs/a.md:8: #b-2"
        ]
    );
    assert_eq!(unreachable_pages(&pages), ["docs/orphan.md"]);
}

#[test]
fn only_lines_that_can_be_wrapped_are_too_long() {
    let (long, fits) = ("word ".repeat(25), "é".repeat(MAX_COLUMNS));
    for exempt in [
        fits,
        format!("| {long} |"),
        format!("```\n{long}\n```"),
        format!("\n    {long}"),
        format!("- [{long}](a.md)."),
    ] {
        assert!(long_lines(&exempt).is_empty(), "{exempt}");
    }
    for prose in [format!("\n{long}"), format!("- item\n    {long}"), format!("\n[a](a.md) {long} [b](b.md)")] {
        assert_eq!(long_lines(&prose), [2], "{prose}");
    }
}
