//! The built-in objects of text search: `pg_ts_config`, `pg_ts_dict` and related tables.

use super::{Definition, system_table};
use crate::catalog::oids;
use crate::extended::text_search::Config;
use crate::functions::{DEFAULT_PARSER, dictionaries, support_function, token_dictionaries};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&CONFIG, &CONFIG_MAP, &DICTIONARY, &PARSER, &TEMPLATE];

const SIMPLE_TEMPLATE: u32 = 3727;
const SNOWBALL_TEMPLATE: u32 = 13150;

system_table! {
    CONFIG = "pg_catalog"."pg_ts_config"(3602), |_sources| Config::all(), |config| {
        "oid" "oid" = Value::Oid(config.oid());
        "cfgname" "name" = config.name();
        "cfgnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "cfgowner" "oid" = Value::Oid(oids::USER);
        "cfgparser" "oid" = Value::Oid(DEFAULT_PARSER);
    }
}

system_table! {
    CONFIG_MAP = "pg_catalog"."pg_ts_config_map"(3603),
    |_sources| Config::all().flat_map(|config| token_dictionaries(config).map(move |entry| (config, entry))),
    |(config, (token_type, dictionary))| {
        "mapcfg" "oid" = Value::Oid(config.oid());
        "maptokentype" "int4" = token_type;
        "mapseqno" "int4" = 1;
        "mapdict" "oid" = Value::Oid(dictionary);
    }
}

system_table! {
    DICTIONARY = "pg_catalog"."pg_ts_dict"(3600), |_sources| dictionaries(), |(oid, name, language)| {
        "oid" "oid" = Value::Oid(oid);
        "dictname" "name" = name;
        "dictnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "dictowner" "oid" = Value::Oid(oids::USER);
        "dicttemplate" "oid" = Value::Oid(language.map_or(SIMPLE_TEMPLATE, |_| SNOWBALL_TEMPLATE));
        "dictinitoption" "text" = language.map(|language| format!("language = '{language}'"));
    }
}

system_table! {
    PARSER = "pg_catalog"."pg_ts_parser"(3601), |_sources| ["default"], |name| {
        "oid" "oid" = Value::Oid(DEFAULT_PARSER);
        "prsname" "name" = name;
        "prsnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "prsstart" "regproc" = support_function("");
        "prstoken" "regproc" = support_function("");
        "prsend" "regproc" = support_function("");
        "prsheadline" "regproc" = support_function("");
        "prslextype" "regproc" = support_function("");
    }
}

system_table! {
    TEMPLATE = "pg_catalog"."pg_ts_template"(3764),
    |_sources| [(SIMPLE_TEMPLATE, "simple"), (SNOWBALL_TEMPLATE, "snowball")], |(oid, name)| {
        "oid" "oid" = Value::Oid(oid);
        "tmplname" "name" = name;
        "tmplnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "tmplinit" "regproc" = support_function("");
        "tmpllexize" "regproc" = support_function("");
    }
}
