//! A grid is described, and restored from its descriptions into another model.

use super::*;
use crate::commands::{Command, databases, keys, roles};
use crate::model::Isolation;
use crate::model::backup::{BackupLocation, BackupRequest, JobKind, Origin};
use crate::testing::{self, FIXED_TIME, accept};

fn empty() -> Model {
    let mut model = Model { level: 3, ..testing::grid(3, 3) };
    model.grid.as_mut().unwrap().uuid = uuid::Uuid::new_v4();
    model
}

fn secret(text: &str) -> Secret {
    Secret(text.to_owned())
}

fn set_role(model: &mut Model, name: &str, password: Option<&str>) {
    let role = password.map(|password| Role { login: true, verifier: Some(secret(password)), ..Role::default() });
    let (version, roles) = (model.roles.version, [(name.to_owned(), role)].into());
    accept(
        model,
        Command::Roles { change: roles::Change::Replace { version, roles, by: String::new() }, at_ms: FIXED_TIME },
    );
}

fn secure(model: &mut Model, password: &str) {
    let change = roles::Change::Secure { superuser: "root".into(), verifier: secret(password), seed: secret("old") };
    accept(model, Command::Roles { change, at_ms: FIXED_TIME });
}

/// A secured grid with the databases `shop` and `crm`, and one revoked key.
fn lost() -> Model {
    let mut model = empty();
    for (name, isolation) in [("shop", Some(Isolation::ReadCommitted)), ("crm", None)] {
        accept(
            &mut model,
            Command::CreateDatabase {
                name: name.into(),
                replica_sets: None,
                isolation,
                auto_placement: false,
                at_ms: FIXED_TIME,
            },
        );
    }
    model.database_mut(1).options.connection_limit = Some(7);
    secure(&mut model, "hush-root");
    set_role(&mut model, "ann", Some("hush-ann"));
    set_role(&mut model, "bob", Some("hush-bob"));
    accept(&mut model, Command::Keys { change: keys::Change::Revoke("stolen".into()), at_ms: FIXED_TIME });
    model
}

fn back_up(model: &Model, name: &str, has_passwords: bool) -> Folder {
    let stored =
        GridDescriptor::of(model, model.database(name).unwrap().number, has_passwords, FIXED_TIME).unwrap().encode();
    assert_eq!(String::from_utf8_lossy(&stored).contains("hush"), has_passwords);
    let place = BackupLocation { location: "/b".into(), database: name.into(), key_file: None };
    let origin = Origin { replica_sets: 5, ..Origin::default() };
    let source =
        Source { request: BackupRequest::new(place, JobKind::Restore("1".into())), time_ms: FIXED_TIME, origin };
    let owner = Owner { exists: false, ..Owner::of(model, model.database(name).unwrap()) };
    Folder { sources: vec![(owner, source)], description: Some(GridDescriptor::decode(&stored).unwrap()) }
}

fn restore(model: &mut Model, folders: &[Folder]) -> Result<Plan, u32> {
    let plan = Plan::new(model, folders, secret("new"));
    let change = databases::Change::RestoreGrid(Box::new(plan.restore.clone()));
    let command = Command::decode(&Command::Databases { change, at_ms: FIXED_TIME }.encode()).unwrap();
    model.apply(&command).map(|_| plan).map_err(|refused| refused.number())
}

fn passwords(model: &Model) -> Vec<(&str, Option<&str>)> {
    model.roles.all.iter().map(|(name, role)| (&**name, role.verifier.as_ref().map(|secret| &*secret.0))).collect()
}

#[test]
fn a_secured_grid_is_restored_with_its_roles_revocations_and_settings() {
    let (old, mut new) = (lost(), empty());
    let folders = [back_up(&old, "shop", true), back_up(&old, "crm", true)];
    let plan = restore(&mut new, &folders).unwrap();
    assert!(plan.missing.is_empty() && plan.notes.is_empty(), "{plan:?}");
    assert_eq!(passwords(&new), passwords(&old));
    assert!(new.roles.seed.is_some() && new.roles.all["root"].superuser);
    assert!(!new.accepts_credential(&crate::model::keys::Credential::Key("stolen".into())));
    let shop = new.database("shop").unwrap();
    assert_eq!(
        (shop.sets.len(), shop.isolation, shop.options.connection_limit),
        (5, Some(Isolation::ReadCommitted), Some(7))
    );
    assert!(new.databases.values().all(|database| database.backups.incomplete().is_some()));

    set_role(&mut new, "bob", None);
    assert_eq!(restore(&mut new, &folders).err(), Some(65));
    assert!(!new.roles.all.contains_key("bob"));
}

#[test]
fn the_latest_roles_count_and_an_outdated_password_is_not_restored() {
    let (mut old, mut new) = (lost(), empty());
    set_role(&mut old, "eve", Some("hush-eve"));
    let early = back_up(&old, "shop", true);
    set_role(&mut old, "bob", Some("hush-changed"));
    set_role(&mut old, "eve", None);
    secure(&mut new, "own");
    let plan = restore(&mut new, &[back_up(&old, "crm", false), early]).unwrap();
    assert_eq!(passwords(&new), [("ann", Some("hush-ann")), ("bob", None), ("root", Some("own"))]);
    assert!(plan.notes[0].ends_with("\"root\"") && plan.notes[1].contains("roles: \"bob\"."), "{:?}", plan.notes);
}

#[test]
fn renamed_dropped_and_unsaved_databases_are_told_apart() {
    let (mut old, mut new) = (lost(), empty());
    let (dropped, mut renamed) = (back_up(&old, "crm", true), back_up(&old, "shop", true));
    for change in [
        databases::Change::Drop { database: 2, by: String::new() },
        databases::Change::Rename { database: 1, name: "store".into(), by: String::new() },
    ] {
        accept(&mut old, Command::Databases { change, at_ms: FIXED_TIME });
    }
    accept(
        &mut old,
        Command::CreateDatabase {
            name: "crm".into(),
            replica_sets: None,
            isolation: None,
            auto_placement: false,
            at_ms: FIXED_TIME,
        },
    );
    renamed.description = back_up(&old, "store", true).description;
    let plan = restore(&mut new, &[dropped, renamed]).unwrap();
    assert_eq!(Vec::from_iter(new.databases.values().map(|database| &*database.name)), ["store"]);
    assert!(plan.missing == ["crm"] && plan.notes[0].contains("of crm@"), "{plan:?}");
}

#[test]
fn backups_without_descriptions_restore_their_databases() {
    let (old, mut new) = (lost(), empty());
    assert_eq!(GridDescriptor::of(&Model { level: 2, ..lost() }, 1, true, FIXED_TIME), None);
    let plan = restore(&mut new, &[Folder { description: None, ..back_up(&old, "shop", true) }]).unwrap();
    assert!(new.database("shop").is_some() && new.roles.all.is_empty() && plan.notes[0].contains("no roles"));
}
