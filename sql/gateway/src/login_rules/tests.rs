//! Tests of the parsing and matching of login rules.

use quorate_sql::catalog::GridRole;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// The method for a connection, which is given as `ADDRESS DATABASE USER [tls]`.
fn method(rules: &str, connection: &str) -> Option<Method> {
    let mut roles = Roles::default();
    roles.all.insert("Staff".into(), GridRole::default());
    roles.all.insert("ann".into(), GridRole { member_of: [("Staff".into(), false)].into(), ..GridRole::default() });
    roles.all.insert("root".into(), GridRole { superuser: true, ..GridRole::default() });
    let words: Vec<&str> = connection.split(' ').collect();
    let login =
        Login { address: words[0].parse().unwrap(), database: words[1], user: words[2], is_encrypted: words.len() > 3 };
    LoginRules::parse(rules).unwrap().method_for(login, &roles).ok()
}

#[test]
fn the_first_matching_rule_decides() {
    let rules = "\u{feff}# TYPE DATABASE USER ADDRESS METHOD\r\n\
        local all all peer\r\n\
        host replication all all trust\n\
        host all bob 10.1.0.0 255.255.0.0 reject # not from the office\n\
        hostssl shop, \"all\" +\"Staff\" \\\n 10.0.0.0/8 cert\n\
        hostssl samerole all ::/0 md5 clientcert=verify-full\n\
        hostnossl sameuser all 127.0.0.1/32 trust\n\
        host shop bob,\"+Staff\" 0.0.0.0/0 scram-sha-256";
    for (connection, expected) in [
        ("10.1.2.3 shop bob", None),
        ("::ffff:10.1.2.3 shop bob", None),
        ("10.2.2.3 shop bob", Some(Method::Password)),
        ("::1 shop bob", None),
        ("10.2.2.3 shop ann tls", Some(Method::Certificate)),
        ("10.2.2.3 all ann tls", Some(Method::Certificate)),
        ("10.2.2.3 other ann tls", None),
        ("10.2.2.3 shop ann", None),
        ("10.2.2.3 shop root tls", None),
        ("::1 Staff ann tls", Some(Method::PasswordAndCertificate)),
        ("127.0.0.1 ann ann", Some(Method::Trust)),
        ("127.0.0.1 ann ann tls", None),
        ("127.0.0.1 replication ann", None),
    ] {
        assert_eq!(method(rules, connection), expected, "{connection}");
    }
}

#[test]
fn a_line_that_cannot_be_enforced_is_refused_with_its_number() {
    for (line, cause) in [
        ("hots all all all trust", "connection type"),
        ("host all all all", "method is missing"),
        ("host all all 10.0.0.1 trust", "10.0.0.1/32"),
        ("host all all 10.0.0.0/33 trust", "from 0 to 32"),
        ("host all all ::ffff:10.0.0.1/128 reject", "IPv4"),
        ("host all all example.com trust", "host name"),
        ("host all all samenet trust", "IP address range"),
        ("host @names all all trust", "included files"),
        ("host all /^a all reject", "patterns"),
        ("host all all all ldap ldapbindpasswd=secret", "not supported"),
        ("host all all all trust ldapbindpasswd=secret", "only supported option"),
        ("host all all all cert", "hostssl"),
        ("host all all all trust,reject", "list"),
        ("host \"all all all trust", "quote"),
    ] {
        let error = LoginRules::parse(&format!("host all all all trust\n\n{line}")).unwrap_err();
        assert!(error.starts_with("line 3: ") && error.contains(cause) && !error.contains("secret"), "{error}");
    }
    assert!(LoginRules::parse("# nothing\n").unwrap_err().contains("no rules"));
}

#[test]
fn a_prefix_matches_exactly_the_addresses_that_share_it() {
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..2000 {
        let width = *[32, 128].choose(&mut rng).unwrap();
        let address = |bits: u128| match width {
            32 => IpAddr::from((bits as u32).to_be_bytes()),
            _ => IpAddr::from(bits.to_be_bytes()),
        };
        let (base, length, flipped) = (rng.random::<u128>(), rng.random_range(0..=width), rng.random_range(0..width));
        let rules = format!("host all all {}/{length} trust", address(base));
        let client = address(base ^ (1 << (width - 1 - flipped)));
        assert_eq!(method(&rules, &format!("{client} d u")).is_some(), flipped >= length, "{rules} {client}");
    }
}

#[test]
fn any_quoted_name_is_read_back_and_no_text_panics() {
    let mut rng = StdRng::seed_from_u64(2);
    let pieces = ["host ", "all", " ", "\t", ",", "\"", "#", "+", "@", "ä", "\\", "::1", "/8", "trust"];
    for _ in 0..5000 {
        let text: String = (0..rng.random_range(0..12)).map(|_| *pieces.choose(&mut rng).unwrap()).collect();
        drop(LoginRules::parse(&text));
        let read = fields(&format!("\"{}\"", text.replace('"', "\"\"")));
        assert_eq!(read, Ok(vec![vec![Name { text, is_quoted: true }]]));
    }
}
