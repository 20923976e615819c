//! Setting, resetting and reporting settings, in and outside transactions.

use super::*;

fn settings() -> Settings {
    Settings::new("ann", &[("application_name".to_owned(), "psql".to_owned())]).expect("valid")
}

fn value(text: &str) -> SetValue {
    SetValue::Values(vec![text.to_owned()])
}

#[test]
fn rollback_undoes_set_and_set_local_ends_with_the_transaction() {
    let mut s = settings();
    s.set(SetScope::Session, "statement_timeout", &value("5s")).expect("set");
    s.set(SetScope::Local, "timezone", &value("+2")).expect("set");
    assert_eq!(s.statement_timeout(), Some(Duration::from_secs(5)));
    s.end_transaction(false);
    assert_eq!(s.statement_timeout(), None);
    s.set(SetScope::Session, "statement_timeout", &value("1500")).expect("set");
    s.set(SetScope::Local, "extra_float_digits", &value("3")).expect("set");
    s.end_transaction(true);
    assert_eq!(s.get("statement_timeout").as_deref(), Some("1500ms"));
    assert_eq!(s.get("extra_float_digits").as_deref(), Some("1"));
    assert_eq!(s.format().extra_float_digits, 1);
}

#[test]
fn reset_restores_the_startup_value() {
    let mut s = settings();
    s.set(SetScope::Session, "application_name", &value("x")).expect("set");
    s.reset(Some("application_name")).expect("reset");
    assert_eq!(s.get("application_name").as_deref(), Some("psql"));
    s.set(SetScope::Session, "datestyle", &value("ISO, DMY")).expect("set");
    s.reset(None).expect("reset");
    assert_eq!(s.get("DateStyle").as_deref(), Some("ISO, MDY"));
    assert_eq!(s.get("session_authorization").as_deref(), Some("ann"));
}

#[test]
fn a_changed_setting_is_reported_once() {
    let mut s = settings();
    assert_eq!(s.changes(), []);
    s.set(SetScope::Session, "application_name", &value("y")).expect("set");
    assert_eq!(s.changes(), [("application_name".to_owned(), "y".to_owned())]);
    assert_eq!(s.changes(), []);
}

/// The answers are those of PostgreSQL 15.
#[test]
fn an_application_name_is_short_and_printable() {
    let cases = [
        ("\x1b[2Jmine\x07\n~", "?[2Jmine??~".to_owned()),
        ("Größe", "Gr????e".to_owned()),
        (&"x".repeat(5_000_000), "x".repeat(63)),
        (&"ü".repeat(40), "?".repeat(62)),
    ];
    for (given, kept) in cases {
        let mut s = Settings::new("ann", &[("Application_Name".to_owned(), given.to_owned())]).expect("valid");
        assert_eq!(s.get("application_name").as_ref(), Some(&kept));
        assert_eq!(s.snapshot().value_after_change("application_name", given).as_ref(), Ok(&kept));
        s.set(SetScope::Session, "application_name", &value("other")).expect("set");
        s.set(SetScope::Session, "application_name", &value(given)).expect("set");
        assert_eq!(s.get("application_name").as_ref(), Some(&kept));
    }
}

#[test]
fn invalid_settings_are_refused() {
    let mut s = settings();
    let mut code = |name: &str, text: &str| {
        s.set(SetScope::Session, name, &value(text)).map_err(|error| error.code.as_str().to_owned())
    };
    assert_eq!(code("no_such", "1"), Err("42704".to_owned()));
    assert_eq!(code("my.own", "1"), Ok(()));
    assert_eq!(code("statement_timeout", "-1"), Err("22023".to_owned()));
    assert_eq!(code("statement_timeout", "1 week"), Err("22023".to_owned()));
    assert_eq!(code("server_version", "9.6"), Err("55P02".to_owned()));
    assert_eq!(code("extra_float_digits", "4"), Err("22023".to_owned()));
    assert_eq!(code("client_encoding", "SJIS"), Err("0A000".to_owned()));
    assert_eq!(code("client_encoding", "'utf-8'"), Ok(()));
    assert_eq!(code("lock_timeout", "0"), Ok(()));
    assert_eq!(code("lock_timeout", "soon"), Err("22023".to_owned()));
}

#[test]
fn the_role_and_the_search_path_follow_every_way_to_change_them() {
    let mut s = settings();
    let both = |s: &Settings| (s.snapshot().role().map(str::to_owned), s.snapshot().search_path().to_owned());
    let set_both = |s: &mut Settings| {
        s.set(SetScope::Session, "role", &value("bob")).expect("set");
        s.set(SetScope::Session, "search_path", &value("app")).expect("set");
    };
    let (bob, default_path) = (Some("bob".to_owned()), DEFAULT_SEARCH_PATH.to_owned());
    set_both(&mut s);
    assert_eq!(both(&s), (bob.clone(), "app".to_owned()));
    s.reset(None).expect("reset");
    assert_eq!(both(&s), (bob, default_path.clone()));
    s.set(SetScope::Session, "role", &value("none")).expect("set");
    assert_eq!(both(&s).0, None);
    set_both(&mut s);
    s.set(SetScope::Session, "session_authorization", &value("cat")).expect("set");
    assert_eq!(both(&s), (None, "app".to_owned()));
    set_both(&mut s);
    s.reset(Some("role")).expect("reset");
    s.reset(Some("search_path")).expect("reset");
    assert_eq!(both(&s), (None, default_path));
}
