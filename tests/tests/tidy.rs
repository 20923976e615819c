//! Rules of this repository that no compiler knows. Each failure says why the rule is there.

#![allow(clippy::unwrap_used, reason = "in a test a panic is the report")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The allowed direct dependencies between our crates. Any other is forbidden, so that a new edge is a decision. Only
/// `node` depends on all server crates.
const EDGES: &[(&str, &[&str], &str)] = &[
    ("quorate-async-trait", &[], "a macro is built for the host, before everything else"),
    ("quorate-budget", &[], "memory and time are counted without knowing what they are for"),
    ("quorate-levels", &[], "one table says which feature level each feature needs"),
    ("quorate-platform", &[], "sockets and threads know nothing of their users"),
    ("quorate-proto", &[], "the contract with operators' tools stands alone"),
    ("quorate-password", &[], "servers and clients must prepare and hash a password alike"),
    ("quorate-replication", &[], "publishers and consumers must read and write the same messages"),
    ("quorate-spill", &[], "a map on disk knows neither its keys nor where its files are"),
    ("quorate-tls", &["quorate-platform"], "certificates and handshakes know nothing of what is said behind them"),
    (
        "quorate-raft",
        &["quorate-platform", "quorate-levels", "quorate-files", "quorate-tls"],
        "replication carries bytes: it knows no SQL, no rows and no transactions",
    ),
    (
        "quorate-txn",
        &["quorate-platform", "quorate-levels", "quorate-budget", "quorate-spill"],
        "transactions know keys and values as bytes: no consensus library, no network, no SQL",
    ),
    (
        "quorate-sql-types",
        &["quorate-budget", "quorate-replication"],
        "values and their encodings depend on no other part of SQL",
    ),
    ("quorate-sql-parse", &["quorate-budget", "quorate-password", "quorate-sql-types"], "the parser has no catalog"),
    (
        "quorate-sql-catalog",
        &["quorate-levels", "quorate-budget", "quorate-sql-types", "quorate-sql-parse"],
        "the catalog stores definitions and evaluates nothing",
    ),
    (
        "quorate-sql-functions",
        &["quorate-budget", "quorate-sql-types", "quorate-sql-parse", "quorate-sql-catalog"],
        "functions compute on values and know no plans",
    ),
    (
        "quorate-sql-plan",
        &["quorate-budget", "quorate-sql-types", "quorate-sql-parse", "quorate-sql-catalog", "quorate-sql-functions"],
        "planning runs no statement, so that a plan can be cached",
    ),
    (
        "quorate-sql",
        &[
            "quorate-platform",
            "quorate-levels",
            "quorate-budget",
            "quorate-replication",
            "quorate-spill",
            "quorate-sql-types",
            "quorate-sql-parse",
            "quorate-sql-catalog",
            "quorate-sql-functions",
            "quorate-sql-plan",
        ],
        "SQL reaches tables through traits that it owns, and knows neither network nor consensus",
    ),
    (
        "quorate-gateway",
        &[
            "quorate-platform",
            "quorate-budget",
            "quorate-password",
            "quorate-replication",
            "quorate-sql",
            "quorate-tls",
        ],
        "the gateway decodes, calls a session, and encodes; it decides nothing",
    ),
    (
        "quorate-management",
        &["quorate-platform", "quorate-levels", "quorate-proto"],
        "the management state is a pure function of its commands",
    ),
    (
        "quorate-backup",
        &["quorate-platform"],
        "a backup holds keys and values as bytes, and reaches databases through traits that it owns",
    ),
    ("quorate-shell", &["quorate-password", "quorate-tls"], "the prompt is a PostgreSQL client like any other"),
    (
        "quorate-migrate",
        &["quorate-platform", "quorate-replication", "quorate-shell"],
        "a migration is a client of both databases",
    ),
    ("quorate-torture", &["quorate-platform", "quorate-proto"], "the rig shares no logic with what it judges"),
    ("quorate-simulator", &["quorate-platform"], "the simulated machines know nothing of what runs on them"),
    (
        "quorate-simulate",
        &["quorate-admin", "quorate-node", "quorate-proto", "quorate-simulator", "quorate-torture", "quorate-txn"],
        "the simulation runs whole instances, and reaches them as clients and operators do",
    ),
    ("quorate-export", &[], "it is a SQL client like any other"),
    (
        "quorate-admin",
        &["quorate-platform", "quorate-password", "quorate-proto", "quorate-tls", "quorate-export"],
        "the operators' tool builds without the server",
    ),
    ("quorate-files", &[], "file helpers know nothing of the files' contents"),
    ("quorate-config", &["quorate-files"], "a configuration is parsed and validated without starting anything"),
    (
        "quorate-data",
        &[
            "quorate-platform",
            "quorate-budget",
            "quorate-levels",
            "quorate-files",
            "quorate-proto",
            "quorate-raft",
            "quorate-txn",
            "quorate-sql",
            "quorate-management",
            "quorate-backup",
        ],
        "the data plane joins SQL, transactions and Raft, and knows neither the configuration nor the instance",
    ),
    (
        "quorate-supervisor",
        &["quorate-platform", "quorate-files", "quorate-config", "quorate-proto", "quorate-tls", "quorate-management"],
        "the supervisor sees an instance only from outside: its configuration, its files and its probe port",
    ),
    (
        "quorate-node",
        &[
            "quorate-platform",
            "quorate-password",
            "quorate-levels",
            "quorate-files",
            "quorate-config",
            "quorate-data",
            "quorate-supervisor",
            "quorate-budget",
            "quorate-proto",
            "quorate-tls",
            "quorate-raft",
            "quorate-txn",
            "quorate-sql",
            "quorate-gateway",
            "quorate-management",
            "quorate-backup",
            "quorate-shell",
            "quorate-migrate",
        ],
        "only the node joins the others",
    ),
    (
        "quorate-tests",
        &[
            "quorate-config",
            "quorate-proto",
            "quorate-replication",
            "quorate-shell",
            "quorate-supervisor",
            "quorate-tls",
            "quorate-torture",
        ],
        "the harness looks from outside: programs, configuration, wire",
    ),
];

/// Libraries that must not be reachable from a crate, directly or not.
const FORBIDDEN: &[(&str, &[&str], &str)] = &[
    ("quorate-sql", &["tonic", "openraft", "rocksdb"], "SQL knows neither network nor consensus nor the store"),
    (
        "quorate-txn",
        &["openraft", "tonic", "sqlparser"],
        "transactions are proved in simulation, which has none of these",
    ),
    ("quorate-raft", &["sqlparser"], "commands are bytes to the replication"),
    ("quorate-admin", &["rocksdb", "openraft", "sqlparser"], "the operators' tool builds in seconds"),
    ("quorate-shell", &["rocksdb", "openraft", "sqlparser", "tonic"], "the prompt sees what a client sees"),
    ("quorate-supervisor", &["rocksdb", "openraft"], "the supervisor opens no store and joins no Raft group"),
    ("quorate-tests", &["quorate-sql", "quorate-txn"], "an edit of the server must not recompile the tests"),
    ("quorate-gateway", &["rocksdb", "openraft", "tonic"], "the gateway reaches data through a session only"),
];

/// The clone that the tests run in. It is read at run time, because clones share one target directory, and cargo may
/// have compiled this test in another.
fn root() -> PathBuf {
    let tests = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs this test");
    Path::new(&tests).parent().expect("the tests lie in a folder of the repository").to_owned()
}

fn metadata() -> serde_json::Value {
    let run = |program: &str, arguments: &[&str]| {
        let output =
            Command::new(program).args(arguments).current_dir(root()).output().expect("cargo and rustc are here");
        assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("it writes text")
    };
    let version = run("rustc", &["-vV"]);
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).expect("rustc names its host");
    // The dependencies of other platforms have not been downloaded.
    let text = run(env!("CARGO"), &["metadata", "--format-version", "1", "--offline", "--filter-platform", host]);
    serde_json::from_str(&text).expect("cargo writes JSON")
}

/// All Rust files of the product and its tests.
fn rust_files() -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    let mut folders = vec![root()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap().flatten() {
            let (path, name) = (entry.path(), entry.file_name());
            if path.is_dir() && name != "target" && !name.to_string_lossy().starts_with('.') {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push((path.clone(), std::fs::read_to_string(&path).unwrap()));
            }
        }
    }
    assert!(files.len() > 20, "the search for Rust files looks in the wrong place");
    files
}

fn assert_no_violations(violations: Vec<String>, rule: &str) {
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}

#[test]
fn crate_dependencies_match_the_allowed_edges() {
    let metadata = metadata();
    let mut violations = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        if !name.starts_with("quorate-") || !package["source"].is_null() {
            continue;
        }
        let Some((_, allowed, reason)) = EDGES.iter().find(|(of, ..)| *of == name) else {
            violations.push(format!("{name} is not in the drawing: say in EDGES what it may depend on, and why"));
            continue;
        };
        for dependency in package["dependencies"].as_array().unwrap() {
            let on = dependency["name"].as_str().unwrap();
            let is_allowed = allowed.contains(&on) || on == "quorate-async-trait";
            if on == "async-trait" && dependency["kind"] != "dev" {
                violations.push(format!("{name} → {on}: use quorate-async-trait, which compiles much faster"));
            } else if on.starts_with("quorate-") && dependency["kind"] != "dev" && !is_allowed {
                violations.push(format!("{name} → {on}: {reason}"));
            }
        }
    }
    assert_no_violations(violations, "a dependency that is not in the drawing makes a crate know what it must not");
}

#[test]
fn crates_do_not_reach_forbidden_libraries() {
    let metadata = metadata();
    let nodes = metadata["resolve"]["nodes"].as_array().unwrap();
    // "path+file:///…/sql#quorate-sql@0.1.0" or "registry+…#tonic@0.14.2"
    let name = |id: &str| id.rsplit(['#', '/']).next().unwrap().split('@').next().unwrap().to_owned();
    let mut violations = Vec::new();
    for (of, forbidden, reason) in FORBIDDEN {
        let start = nodes
            .iter()
            .find(|node| name(node["id"].as_str().unwrap()) == *of)
            .unwrap_or_else(|| panic!("{of} is no crate"));
        let mut seen = std::collections::BTreeSet::new();
        let mut todo = vec![start];
        while let Some(node) = todo.pop() {
            for dependency in node["deps"].as_array().unwrap() {
                let shipped = dependency["dep_kinds"].as_array().unwrap().iter().any(|kind| kind["kind"].is_null());
                let id = dependency["pkg"].as_str().unwrap();
                if shipped && seen.insert(id) {
                    todo.extend(nodes.iter().find(|node| node["id"] == id));
                }
            }
        }
        let reached: Vec<String> =
            seen.into_iter().map(name).filter(|found| forbidden.contains(&found.as_str())).collect();
        violations.extend(reached.iter().map(|found| format!("{of} reaches {found}: {reason}")));
    }
    assert_no_violations(violations, "a library that a crate must never hear of");
}

#[test]
fn our_dialect_forwards_every_method_of_the_postgresql_dialect() {
    let metadata = metadata();
    let mut packages = metadata["packages"].as_array().unwrap().iter();
    let ours = packages.clone().find(|package| package["name"] == "quorate-sql-parse").unwrap();
    let wanted = ours["dependencies"].as_array().unwrap().iter().find(|on| on["name"] == "sqlparser").unwrap();
    let version = wanted["req"].as_str().unwrap().trim_start_matches('=');
    let library = packages.find(|package| package["name"] == "sqlparser" && package["version"] == version).unwrap();
    let plain = Path::new(library["manifest_path"].as_str().unwrap()).with_file_name("src/dialect/postgresql.rs");
    let plain = std::fs::read_to_string(plain).unwrap();
    let dialect = std::fs::read_to_string(root().join("sql/parse/src/parse/adapter/dialect.rs")).unwrap();
    let words: Vec<&str> = dialect.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    let methods = plain.lines().filter_map(|line| line.strip_prefix("    fn ")?.split('(').next());
    assert!(methods.clone().count() > 50, "the library's source is read wrongly");
    let missing = methods.filter(|method| !words.contains(method)).map(str::to_owned).collect();
    assert_no_violations(
        missing,
        "a method that our dialect neither forwards nor overrides takes a default that is not PostgreSQL's",
    );
}

/// The modules whose children form layers. Each declares them in groups, the lowest first.
const LAYERED: &[&str] = &[
    "node/data/src/lib.rs",
    "node/supervisor/src/lib.rs",
    "node/txn/src/lib.rs",
    "raft/src/lib.rs",
    "sql/catalog/src/lib.rs",
    "sql/functions/src/lib.rs",
    "sql/plan/src/lib.rs",
    "sql/src/exec.rs",
    "sql/src/lib.rs",
    "sql/types/src/lib.rs",
];

/// The children of the module `prefix` that a file names. The file is `depth` modules below it. A list in braces gives
/// an empty name.
fn modules_named<'a>(text: &'a str, prefix: &str, depth: usize) -> Vec<&'a str> {
    let (mut supers, mut named) = (depth, Vec::new());
    for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
        supers += usize::from(line.ends_with("mod tests {"));
        let upwards = "super::".repeat(supers);
        let paths = line.split(prefix).skip(1).chain(line.split(upwards.as_str()).skip(1));
        named.extend(paths.filter_map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next()));
    }
    named
}

#[test]
fn modules_use_only_the_layers_below_them() {
    let files = rust_files();
    let mut violations = Vec::new();
    for parent in LAYERED {
        let declared = std::fs::read_to_string(root().join(parent)).unwrap();
        let folder = parent.trim_end_matches("/lib.rs").trim_end_matches(".rs");
        let prefix = folder.split_once("/src/").map_or("crate::".into(), |(_, module)| format!("crate::{module}::"));
        // Other names, such as modules of lower crates, have no layer, and `None` sorts below every layer.
        let layer = |module: &str| declared.split("\n\n").position(|group| group.contains(&format!("mod {module};")));
        let mut uses = 0;
        for (path, text) in &files {
            let Ok(path) = path.strip_prefix(root().join(folder)) else { continue };
            let module = path.iter().next().unwrap().to_str().unwrap().trim_end_matches(".rs");
            let depth = path.iter().filter(|part| *part != "mod.rs").count();
            for used in modules_named(text, &prefix, depth).into_iter().filter(|used| *used != module) {
                uses += 1;
                if module != "lib" && (used.is_empty() || layer(used) >= layer(module)) {
                    violations.push(format!("{folder}/{} uses `{used}` (see {parent})", path.display()));
                }
            }
        }
        assert!(uses > 0, "no import was found in {folder}");
    }
    assert_no_violations(violations, "modules in a cycle can only be understood together: move what both need down");
}

#[test]
fn no_trait_has_more_than_25_methods() {
    let (mut violations, mut traits) = (Vec::new(), 0);
    for (path, text) in rust_files() {
        let mut lines = text.lines();
        let opens_trait = |line: &&str| {
            line.split(' ').find(|word| !word.starts_with("pub")) == Some("trait") && !line.ends_with('}')
        };
        while let Some(header) = lines.find(opens_trait) {
            let body = lines.by_ref().take_while(|line| *line != "}");
            let methods = body.filter(|line| line.starts_with("    fn ") || line.starts_with("    async fn ")).count();
            violations.extend((methods > 25).then(|| format!("{}: {header} has {methods}", path.display())));
            traits += 1;
        }
    }
    assert!(traits > 20, "only {traits} traits were found");
    assert_no_violations(violations, "a wrapper must forward every method: divide the trait by subject");
}

#[test]
fn comments_fit_120_columns() {
    let mut violations = Vec::new();
    for (path, text) in rust_files() {
        let is_too_long = |line: &str| line.trim_start().starts_with("//") && line.chars().count() > 120;
        let long = text.lines().zip(1..).filter(|(line, _)| is_too_long(line));
        violations.extend(long.map(|(_, number)| format!("{}:{number}", path.display())));
    }
    assert_no_violations(violations, "rustfmt does not wrap comments");
}

/// Words that have no established meaning in this field, each with its standard term.
const NONSTANDARD_WORDS: &[(&str, &str)] = &[
    ("applicant", "new session"),
    ("blueprint", "declared topology"),
    ("bunching", "batching"),
    ("deputy", "resuming builder"),
    ("errand", "task"),
    ("farewell", "termination reason"),
    ("founding", "bootstrap"),
    ("handover", "transfer"),
    ("heir", "child table"),
    ("impairment", "host health"),
    ("lest", "so that … not"),
    ("objection", "error"),
    ("parcel", "row batch"),
    ("somebody", "the transaction, the caller"),
    ("spoil", "invalidate"),
    ("straggler", "aborting transaction"),
    ("succession", "failover, set replacement"),
    ("surroundings", "context"),
    ("tenure", "lock session"),
    ("twin", "shadow row"),
    ("upkeep", "maintenance"),
    ("whoever", "the transaction, the caller"),
    ("wish", "request, desired state"),
];

/// Released names, such as serialized fields and failpoints, are in string literals or backticks and are exempt.
#[test]
fn names_and_comments_use_standard_terms() {
    let mut violations = Vec::new();
    for (path, text) in rust_files() {
        for (line, number) in text.lines().zip(1..) {
            let unquoted = line.split(['"', '`']).step_by(2).flat_map(|part| part.chars().chain([' ']));
            let spaced =
                String::from_iter(unquoted.flat_map(|c| c.is_uppercase().then_some(' ').into_iter().chain([c])));
            for word in spaced.to_lowercase().split(|c: char| !c.is_alphabetic()) {
                let is_form_of = |stem| word.strip_prefix(stem).is_some_and(|end| ["", "s", "es", "ed"].contains(&end));
                if let Some((_, term)) = NONSTANDARD_WORDS.iter().find(|(stem, _)| is_form_of(*stem)) {
                    violations.push(format!("{}:{number}: {word}: use {term}", path.display()));
                }
            }
        }
    }
    assert_no_violations(violations, "readers search for the standard term");
}

#[test]
fn server_code_reaches_sockets_and_threads_through_the_platform() {
    let folders = ["raft/src", "node/src/instance", "node/src/management", "node/backup/src", "node/data/src"];
    let folders = folders.into_iter().chain(["node/management/src", "node/txn/src", "sql/src", "sql/gateway/src"]);
    let folders = Vec::from_iter(folders.map(|folder| root().join(folder)));
    let calls = ["task::spawn_blocking", "block_in_place(", "TcpStream", "TcpListener", "thread::spawn", "tokio::fs"];
    let mut violations = Vec::new();
    for (path, text) in rust_files() {
        let is_test = path.iter().any(|part| part == "tests" || part == "tests.rs");
        if folders.iter().any(|folder| path.starts_with(folder)) && !is_test {
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let found = calls.iter().filter(|call| code.contains(**call));
            violations.extend(found.map(|call| format!("{}: {call}", path.display())));
        }
    }
    assert_no_violations(violations, "the simulation runs on one thread and has no real sockets: use quorate_platform");
}

#[test]
fn results_of_sql_functions_do_not_depend_on_the_compilers_unicode_tables() {
    let methods = ["is_alphabetic", "is_alphanumeric", "is_lowercase", "is_uppercase", "to_lowercase", "to_uppercase"];
    let calls = Vec::from_iter(methods.iter().flat_map(|it| [".", "char::", "str::"].map(|on| format!("{on}{it}"))));
    let folders = ["sql/types/src", "sql/functions/src"].map(|folder| root().join(folder));
    let mut violations = Vec::new();
    for (path, text) in rust_files() {
        if folders.iter().any(|folder| path.starts_with(folder)) && path != folders[0].join("unicode.rs") {
            let found = calls.iter().filter(|call| text.contains(*call));
            violations.extend(found.map(|call| format!("{}: {call}", path.display())));
        }
    }
    assert_no_violations(violations, "indexes store these results: use quorate_sql_types::unicode, or ASCII");
}

#[test]
fn every_file_starts_with_a_module_comment() {
    let silent = rust_files()
        .into_iter()
        .filter(|(_, text)| !text.starts_with("//!"))
        .map(|(path, _)| path.display().to_string());
    assert_no_violations(
        silent.collect(),
        "a file opens with `//!`: a reader must learn what it is for, and what it relies on, before its first line of code",
    );
}

#[test]
fn every_benchmark_can_be_started() {
    let paths = std::fs::read_dir(root().join("bench")).unwrap().map(|entry| entry.unwrap().path());
    let is_executable = |path: &PathBuf| path.metadata().unwrap().permissions().mode() & 0o100 != 0;
    let broken = paths.filter(|path| path.extension().is_none() && !is_executable(path));
    assert_no_violations(
        broken.map(|path| path.display().to_string()).collect(),
        "`make bench NAME=…` runs this file: make it executable, or a symbolic link to lib/launch",
    );
}

#[test]
fn no_markers_of_unfinished_work_remain() {
    // Put together, so that this file does not find itself.
    let marks = [
        (format!("FIX{}", "ME"), "mend it, or write the known limit into the module's text"),
        (format!("dbg{}(", "!"), "use tracing"),
        (format!("todo{}(", "!"), "an unfinished path panics in a user's face: refuse it with an error"),
        (format!("unimplemented{}(", "!"), "an unfinished path panics in a user's face: refuse it with an error"),
        (format!("#[ign{}]", "ore"), "say why plain `cargo test` cannot run it; `make` runs it regardless"),
    ];
    let mut violations = Vec::new();
    for (path, text) in rust_files() {
        for (number, line) in text.lines().enumerate() {
            for (mark, reason) in &marks {
                if line.contains(mark.as_str()) {
                    violations.push(format!("{}:{}: {mark}: {reason}", path.display(), number + 1));
                }
            }
        }
    }
    assert_no_violations(violations, "marks of unfinished work");
}

/// Tests whose names begin with ids of features, such as `t01_t02_…`, with those ids.
fn tests_of_features() -> Vec<(String, Vec<String>)> {
    let is_id = |word: &str| {
        let (letter, number) = word.split_at(1);
        matches!(letter, "t" | "d" | "s") && number.len() >= 2 && number.chars().all(|digit| digit.is_ascii_digit())
    };
    let mut found = Vec::new();
    for (_, text) in rust_files() {
        for line in text.lines() {
            let Some(name) = line
                .trim_start()
                .trim_start_matches("async ")
                .strip_prefix("fn ")
                .and_then(|rest| rest.split('(').next())
            else {
                continue;
            };
            let ids: Vec<String> =
                name.split('_').take_while(|word| !word.is_empty() && is_id(word)).map(str::to_owned).collect();
            if !ids.is_empty() {
                found.push((name.to_owned(), ids));
            }
        }
    }
    found
}

#[test]
fn the_list_of_features_and_the_tests_agree() {
    let list = std::fs::read_to_string(root().join("tests/features.md")).unwrap();
    let mut rows = std::collections::BTreeMap::new();
    for line in
        list.lines().filter(|line| line.starts_with("| T-") || line.starts_with("| D-") || line.starts_with("| S-"))
    {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let id = cells[1].to_lowercase().replace('-', "");
        let tests: Vec<String> = cells[3].split(", ").map(|name| name.trim_matches('`').to_owned()).collect();
        assert!(rows.insert(id, tests).is_none(), "{} is listed twice", cells[1]);
    }
    assert!(rows.len() > 50, "the list is read wrongly: {} rows", rows.len());
    let tests = tests_of_features();
    let mut violations = Vec::new();
    for (test, ids) in &tests {
        for id in ids {
            if !rows.get(id).is_some_and(|named| named.iter().any(|name| test.ends_with(name.as_str()))) {
                violations.push(format!("{test} shows {id}, and tests/features.md does not name it there"));
            }
        }
    }
    for (id, named) in &rows {
        for name in named {
            if !tests.iter().any(|(test, ids)| ids.contains(id) && test.ends_with(name.as_str())) {
                violations.push(format!("tests/features.md names {name} for {id}, and there is no such test"));
            }
        }
    }
    assert_no_violations(violations, "what is promised to operators is shown by a test that carries its id");
}
