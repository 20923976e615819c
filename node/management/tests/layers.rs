//! Checks the structure that `lib.rs` states: the order of the layers, and that no files import each other in a cycle.
//!
//! Unit tests are exempt, because they drive several layers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

const LAYERS: [&str; 4] = ["model", "commands", "planning", "service"];

/// Maps each module, such as `model::ids`, to the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Adds the code of all modules in a folder, without comments and tests.
fn read_modules(folder: &Path, prefix: &str, modules: &mut BTreeMap<String, String>) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        if path.is_dir() {
            read_modules(&path, &format!("{prefix}{name}::"), modules)?;
        } else if !["lib", "tests", "testing"].contains(&&*name) {
            let text = std::fs::read_to_string(&path)?;
            let lines = text.lines().take_while(|line| *line != "mod tests {");
            let code: Vec<_> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
            modules.insert(format!("{prefix}{name}"), code.join(" "));
        }
    }
    Ok(())
}

/// The paths that `text` begins with: one for `a::b`, and two for `a::{b, c}`.
fn leading_paths(text: &str) -> Vec<String> {
    let end = text.find(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter)).unwrap_or(text.len());
    let (stem, rest) = text.split_at(end);
    match rest.strip_prefix('{').and_then(|list| list.split('}').next()) {
        Some(list) => {
            list.split(',').filter_map(|item| Some(format!("{stem}{}", item.split_whitespace().next()?))).collect()
        }
        None => vec![stem.to_owned()],
    }
}

/// The module that contains `path`. The empty name is the root of the crate.
fn module_of<'a>(mut path: &'a str, modules: &BTreeMap<String, String>) -> &'a str {
    while !path.is_empty() && !modules.contains_key(path) {
        path = path.rsplit_once("::").map_or("", |(parent, _)| parent);
    }
    path
}

fn imports() -> io::Result<Imports> {
    // Cargo runs tests in the directory of their package.
    let mut modules = BTreeMap::new();
    read_modules(Path::new("src"), "", &mut modules)?;
    assert!(modules.len() > 50, "found only {} modules", modules.len());
    let of_module = |(name, code): (&String, &String)| {
        let parent = name.rsplit_once("::").map(|(parent, _)| format!("{parent}::")).unwrap_or_default();
        let own = format!("{name}::");
        let mut used = BTreeSet::new();
        for (keyword, base) in [("crate::", ""), ("super::", &parent), ("self::", &own), ("pub use ", &own)] {
            for path in code.split(keyword).skip(1).flat_map(leading_paths) {
                used.insert(module_of(&format!("{base}{path}"), &modules).to_owned());
            }
        }
        used.remove(name);
        (name.clone(), used)
    };
    Ok(modules.iter().map(of_module).collect())
}

#[test]
fn a_layer_imports_only_the_layers_before_it() -> io::Result<()> {
    // The root re-exports from every layer, so it comes last.
    let layer =
        |module: &str| LAYERS.iter().position(|layer| module.split("::").next() == Some(layer)).unwrap_or(LAYERS.len());
    for (module, used) in imports()? {
        assert!(layer(&module) < LAYERS.len(), "{module} is in no layer");
        let later: Vec<_> = used.iter().filter(|other| layer(other) > layer(&module)).collect();
        assert!(later.is_empty(), "{module} imports {later:?}: move the shared part to an earlier layer");
    }
    Ok(())
}

#[test]
fn no_files_import_each_other_in_a_cycle() -> io::Result<()> {
    let mut left = imports()?;
    // A module that imports none of the others, or that none imports, is in no cycle.
    loop {
        let before = left.clone();
        left.retain(|module, used| {
            used.iter().any(|other| before.contains_key(other)) && before.values().any(|used| used.contains(module))
        });
        if left.len() == before.len() {
            break;
        }
    }
    assert!(left.is_empty(), "these modules form a cycle: {:?}", left.keys());
    Ok(())
}
