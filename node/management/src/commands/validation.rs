//! Checks of the names, feature levels and declarations in commands.

use quorate_levels::FeatureLevel;

use super::refusal::Refused;
use crate::model::declared_topology::{DeclaredInstance, Hosts};
use crate::model::lifecycle::Target;
use crate::model::{Database, Instance, Model, NAME_BYTES_MAX};

/// Limits on declarations, because every instance receives all of them with each change of the grid.
const TEXT_BYTES_MAX: usize = 1024;

const HOSTS_BYTES_MAX: usize = 256 << 10;

/// Fails if the grid's `level` is below the `needed` one.
pub(crate) fn require_level(what: &str, needed: FeatureLevel, level: FeatureLevel) -> Result<(), Refused> {
    if level < needed { Err(Refused::NeedsLevel { what: what.to_owned(), needed, level }) } else { Ok(()) }
}

impl Model {
    pub(crate) fn existing_database(&self, name: &str) -> Result<&Database, Refused> {
        let database = self.database(name).ok_or_else(|| Refused::NoDatabase(name.to_owned()))?;
        if database.target == Target::Destroyed {
            return Err(Refused::BeingDestroyed(name.to_owned()));
        }
        Ok(database)
    }

    pub(crate) fn named_instance(&self, name: &str) -> Result<&Instance, Refused> {
        match self.instances_named(name)[..] {
            [] => Err(Refused::NoInstance(name.to_owned())),
            [instance] => Ok(instance),
            ref several => Err(Refused::AmbiguousInstance {
                name: name.to_owned(),
                instances: several.iter().map(|instance| instance.full_name()).collect::<Vec<_>>().join(", "),
            }),
        }
    }
}

/// Whether a grid may have this name and this many copies.
pub(crate) fn check_grid(name: &str, k: u32) -> Result<(), Refused> {
    check_name("Grid", name)?;
    check_k(k)
}

pub(crate) fn check_k(k: u32) -> Result<(), Refused> {
    if matches!(k, 1 | 2 | 3 | 5) { Ok(()) } else { Err(Refused::WrongK(k)) }
}

/// Names appear in commands, messages, directories and connection strings, unquoted.
pub(crate) fn check_name(what: &str, name: &str) -> Result<(), Refused> {
    let wrong =
        |why: &str| Err(Refused::WrongName { what: what.to_owned(), name: name.to_owned(), why: why.to_owned() });
    let dotted = what == "Host";
    if name.is_empty() {
        return wrong("it is empty");
    }
    if name.len() > NAME_BYTES_MAX && !dotted {
        return wrong("it has more than 63 bytes");
    }
    if name.len() > 253 {
        return wrong("it has more than 253 bytes");
    }
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_') {
        return wrong("it must start with a letter, a digit or _");
    }
    let allowed =
        |letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter) || dotted && ".:".contains(letter);
    if !name.chars().all(allowed) {
        return wrong("it may contain only letters, digits, _ and -");
    }
    Ok(())
}

pub(super) fn check_hosts(hosts: &Hosts) -> Result<(), Refused> {
    for (name, host) in hosts {
        check_name("Host", name)?;
        host.installations.keys().try_for_each(|name| check_name("Installation", name))?;
        host.instances.keys().try_for_each(|name| check_name("Instance", name))?;
        let texts = [&host.internal_address, &host.external_address, &host.comment].into_iter();
        let mut texts = texts.chain(host.installations.values()).chain(host.instances.values().map(|it| &it.location));
        if texts.any(|text| text.len() > TEXT_BYTES_MAX || text.contains(char::is_control)) {
            return Err(Refused::Model(format!(
                "each setting of host {name} must be one line of at most {TEXT_BYTES_MAX} bytes"
            )));
        }
        let is_missing = |placed: &&DeclaredInstance| {
            !placed.installation.is_empty() && !host.installations.contains_key(&placed.installation)
        };
        if let Some(placed) = host.instances.values().find(is_missing) {
            return Err(Refused::Model(format!("host {name} has no installation {:?}", placed.installation)));
        }
    }
    match serde_json::to_vec(hosts) {
        Ok(bytes) if bytes.len() <= HOSTS_BYTES_MAX => Ok(()),
        _ => Err(Refused::Model(format!("it would be larger than {} KiB", HOSTS_BYTES_MAX >> 10))),
    }
}
