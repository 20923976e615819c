//! Tests of valid configurations, and of the errors for invalid ones.

use std::io::Write as _;

use clap::{Args as _, Command, FromArgMatches as _};

use super::*;

const MINIMAL: &str = "host = 'host1'\ndata = '/var/lib/quorate'\n";

fn read(text: &str) -> Result<Config, ConfigError> {
    Config::from_table(&text.parse().expect("the test's text is TOML"), None)
}

fn errors(text: &str) -> Vec<String> {
    match read(text) {
        Err(ConfigError::InvalidKeys(wrong)) => {
            wrong.keys.into_iter().map(|(key, what)| format!("{key}: {what}")).collect()
        }
        other => panic!("{other:?}"),
    }
}

fn flags(line: &str) -> ConfigArgs {
    let command = ConfigArgs::augment_args(Command::new("start"));
    let matches = command.try_get_matches_from(line.split(' ')).expect("parses");
    ConfigArgs::from_arg_matches(&matches).expect("flags are read")
}

#[test]
fn a_minimal_configuration_is_valid() {
    let config = read(MINIMAL).expect("complete");
    assert_eq!(config.instance, "instance1");
    assert_eq!(config.roles, [Role::Data, Role::Management]);
    assert_eq!(config.sql_address.to_string(), "127.0.0.1:7500");
    assert_eq!(config.peer_address.to_string(), "127.0.0.1:7510");
    assert_eq!(config.management_peers, std::slice::from_ref(&config.peer_address));
    assert_eq!((config.memory_limit, config.max_connections, config.durability), (None, 200, 1));
    assert_eq!(config.replica_set_timeout, Duration::from_secs(5));
    assert_eq!((config.read_lease, config.without_tls, config.data_space_group), (false, false, None));
}

#[test]
fn a_large_transaction_memory_needs_a_configured_memory_limit() {
    let large = format!("{MINIMAL}transaction_memory = '257MiB'\n");
    assert!(errors(&large)[0].ends_with("set memory_limit to twice as much"));
    assert!(read(&format!("{large}memory_limit = '1GiB'")).is_ok());
}

#[test]
fn every_key_can_be_given() {
    let text = "
        grid = 'grid1'
        instance = 'instance2'
        data_space_group = 2
        roles = ['management']
        data = 'd'
        sql_listen = '127.0.0.1:1001'
        sql_address = 'host1:1001'
        peer_listen = '[::1]:1002'
        peer_address = 'host1:1002'
        management_peers = ['host1:1002', 'host2:1002']
        single_host = true
        insecure = false
        without_tls = true
        without_passwords = false
        certificates = 'c'
        peer_tls = 'prefer'
        http_listen = '127.0.0.1:1003'
        durability = 1
        memory_limit = 268435456
        transaction_memory = '2MiB'
        max_connections = 7
        superuser_connections = 2
        login_rules = 'pg_hba.conf'
        log_format = 'json'
        log_level = 'warn'
        audit_logins = false
        audit_retention = '8MiB'
        read_lease = 'on'
        leaders_follow_load = 'off'
        replica_set_timeout = '2s'
        deadlock_timeout = '50ms'
        in_doubt_patience = '1s'
        console_login = 'always'
        bootstrap_k = 3
        bootstrap_superuser = 'ann'
        bootstrap_password_file = 'p'
        bootstrap_database = 'app'
        bootstrap_isolation = 'readCommitted'
        rebuild_if_empty = true
        moved = true
        old_copy = true
        drain_timeout = '1min'
        heartbeat = '50ms'
        election_min = '100ms'
        election_max = '200ms'
        log_retention = '64MiB'
        log_retention_time = '10min'
        outcome_retention = '1h'
        epoch_interval = '0s'
        history_retention = '24h'
        history_size = '8GiB'
        scrub_interval = '24h'
        scrub_cpu_percent = 10
        disk_reserve = '10GiB'
        spill_limit = '2GiB'
        slow_statement = '0s'
        supervisor_listen = '127.0.0.1:1004'
        supervisor_address = 'host1:1004'
        probe_interval = '100ms'
        probe_timeout = '1s'
        restart_count = 0
        restart_window = '1s'
        start_timeout = '1h'
        stop_timeout = '2min'
        soft_stop_pct = 100
        alarm_command = 'true'
        host = 'localhost'
    ";
    let table: toml::Table = text.parse().expect("TOML");
    assert_eq!(table.len(), KEYS.len(), "the test names every key");
    let config = read(text).expect("allowed");
    assert_eq!(config.grid.as_deref(), Some("grid1"));
    assert_eq!(config.peer_listen.to_string(), "[::1]:1002");
    assert_eq!((config.memory_limit, config.transaction_memory), (Some(256 << 20), 2 << 20));
    assert_eq!((config.heartbeat, config.log_retention_time), (Duration::from_millis(50), Duration::from_secs(600)));
    assert!(!config.without_passwords && config.read_lease && !config.leaders_follow_load && config.single_host);
}

#[test]
fn s09_the_keys_of_supervision_have_their_defaults_and_ranges() {
    let rules = read(MINIMAL).expect("complete").supervision;
    let times = [
        rules.probe_interval,
        rules.probe_timeout,
        rules.restart_window,
        rules.stop_timeout,
        rules.soft_stop_timeout(),
    ];
    assert_eq!((times.map(|time| time.as_secs()), rules.restart_count), ([1, 5, 300, 60, 30], 5));
    let wrong = "supervisor_listen = '127.0.0.1:1'\nprobe_interval = '61s'\nsoft_stop_pct = 0";
    let errors = errors(&format!("{MINIMAL}{wrong}"));
    let keys: Vec<_> = errors.iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(keys, ["http_listen", "probe_interval", "probe_timeout", "restart_window", "soft_stop_pct"]);
}

#[test]
fn all_errors_are_reported_at_once() {
    let text = "
        durabilty = 1
        elephants = 3
        roles = ['date']
        sql_listen = '0.0.0.0:7500'
        memory_limit = '12 parsecs'
        heartbeat = 150
        max_connections = 0
        election_min = '100ms'
    ";
    assert_eq!(
        errors(text),
        [
            "durabilty: unknown key; did you mean durability?",
            "elephants: unknown key; quorate start --help lists all of them",
            "host: missing: the name of this machine, used to keep copies on different hosts",
            "roles: \"date\" is not a role; use data or management",
            "data: missing: the path of the data directory",
            "sql_listen: 0.0.0.0:7500 can be reached from other machines, without TLS: set certificates (see quorate cert), \
         listen on a loopback address, or set insecure = true",
            "sql_address: 0.0.0.0:7500 is a wildcard address; set the address that others should connect to (the default is sql_listen)",
            "memory_limit: \"12 parsecs\" is not a number of bytes, such as 512MiB",
            "max_connections: must be from 1 to 10000",
            "heartbeat: 150 is not a time with its unit, such as 150ms, 5s, 10min or 1h",
        ]
    );
}

#[test]
fn remote_access_is_closed_by_default() {
    let open = format!("{MINIMAL}sql_listen = '10.0.0.1:7500'\npeer_listen = 'host1:7510'\n");
    let errors = errors(&open);
    assert!(errors.len() == 2 && errors.iter().all(|what| what.contains("insecure = true")), "{errors:?}");
    assert!(read(&format!("{open}insecure = true\n")).is_ok());
    assert!(read(&format!("{open}certificates = 'certs'\n")).is_ok());
    for half in ["without_tls = true", "certificates = 'certs'\npeer_tls = 'prefer'"] {
        let errors = self::errors(&format!("{open}{half}\n"));
        assert!(errors.len() == 1 && errors[0].starts_with("peer_listen"), "{errors:?}");
    }
}

#[test]
fn an_unlisted_instance_without_roles_joins_for_data() {
    let text = format!("{MINIMAL}management_peers = 'other:7510'");
    assert_eq!(Config::from_table(&text.parse().unwrap(), None).unwrap().roles, [Role::Data]);
}

#[test]
fn bootstrap_keys_need_each_other() {
    let keys = |text: &str| {
        let errors = errors(&format!("{MINIMAL}{text}"));
        Vec::from_iter(errors.iter().map(|line| line.split(':').next().unwrap().to_owned()))
    };
    assert_eq!(keys("bootstrap_database = 'app'"), ["bootstrap_k"]);
    assert_eq!(keys("bootstrap_k = 4"), ["grid", "bootstrap_k"]);
    assert_eq!(
        keys("grid = 'g'\nbootstrap_k = 1\nbootstrap_superuser = 'pg_x'\nbootstrap_isolation = 'dirty'"),
        ["bootstrap_superuser", "bootstrap_isolation"]
    );
}

#[test]
fn management_peers_fit_the_roles() {
    let peers = |roles: &str, peers: &str| format!("{MINIMAL}roles = '{roles}'\nmanagement_peers = '{peers}'\n");
    assert_eq!(
        errors(&peers("data,management", "host2:7510")),
        [
            "management_peers: must include this instance's own peer_address 127.0.0.1:7510, because it has the management role"
        ]
    );
    assert_eq!(
        errors(&format!("{MINIMAL}roles = 'data'\n")),
        ["management_peers: must list the management instances, and not this instance, which has no management role"]
    );
    assert!(read(&peers("data", "host2:7510")).is_ok());
    assert_eq!(
        errors(&peers("management", "127.0.0.1:7510,127.0.0.1:7511")),
        [
            "single_host: management_peers names several instances on this machine: set single_host = true if this is for testing"
        ]
    );
    assert_eq!(
        errors(&peers("management", "127.0.0.1:7510,127.0.0.1:7510")),
        ["management_peers: contains an address twice"]
    );
}

#[test]
fn election_timeouts_are_checked_against_related_keys() {
    let times = |min: &str, max: &str| format!("{MINIMAL}election_min = '{min}'\nelection_max = '{max}'\n");
    assert_eq!(
        errors(&times("200ms", "220ms")),
        [
            "election_min: must be at least twice the heartbeat, or one late heartbeat triggers an election",
            "election_max: must be at least 50ms above election_min, or elections end in repeated split votes",
        ]
    );
    assert_eq!(
        errors(&times("300ms", "6s")),
        ["replica_set_timeout: must be at least election_max, or operations time out during an ordinary failover"]
    );
}

#[test]
fn addresses_are_host_and_port() {
    for wrong in ["host1", "host1:", ":7500", "host1:70000", "::1:7500", "[host1]:7500", "http://host1:7500"] {
        assert!(wrong.parse::<Address>().is_err(), "{wrong}");
    }
    assert!("host1:0".parse::<Address>().expect_err("refused").contains("port 0"));
    let six: Address = "[::1]:7500".parse().expect("an address");
    assert!(six.is_loopback());
    assert_eq!(six.to_string(), "[::1]:7500");
}

#[test]
fn flags_win_over_the_file() {
    let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
    file.write_all(format!("{MINIMAL}instance = 'a'\nmax_connections = 5\n").as_bytes()).expect("written");
    let path = file.path().display();
    let config = Config::load(&flags(&format!("start --config {path} --instance b --insecure on --single_host")));
    let config = config.expect("allowed");
    assert_eq!((config.instance.as_str(), config.max_connections), ("b", 5));
    assert!(config.without_tls && config.without_passwords && config.single_host);
}

#[test]
fn errors_name_the_file() {
    let args = ConfigArgs { config: Some("/nowhere/quorate.toml".into()), flags: Vec::new() };
    let error = Config::load(&args).expect_err("there is no such file");
    assert!(error.to_string().starts_with("cannot read configuration /nowhere/quorate.toml"), "{error}");
    let wrong = InvalidKeys { file: Some("q.toml".into()), keys: vec![("data".to_owned(), "missing".to_owned())] };
    assert_eq!(wrong.to_string(), "the configuration q.toml cannot be used:\n  data: missing");
}

#[test]
fn keys_are_consistent() {
    for key in KEYS {
        assert_eq!(key.flag, key.name.replace('_', "-"));
        let documented = key.default.is_some() || key.help.contains("Default:") || key.help.contains("Required");
        assert!(documented, "{} says what happens without it", key.name);
    }
    ConfigArgs::augment_args(Command::new("start")).debug_assert();
}
