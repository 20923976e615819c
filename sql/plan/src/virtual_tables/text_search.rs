//! The objects of text search: `pg_ts_config`, `pg_ts_dict` and related tables.

use super::extension_members::schema_of_member;
use super::{Definition, TableContext, system_table};
use crate::catalog::{DictionaryTemplate, TextSearchDefinition, TextSearchObject, UNACCENT, UNACCENT_DICTIONARY, oids};
use crate::extended::text_search::Config;
use crate::functions::{DEFAULT_PARSER, dictionaries, support_function, token_dictionaries};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&CONFIG, &CONFIG_MAP, &DICTIONARY, &PARSER, &TEMPLATE];

/// A configuration or a dictionary, with the OIDs of its schema and its owner.
struct Listed {
    oid: u32,
    name: String,
    schema: u32,
    owner: u32,
}

fn built_in(oid: u32, name: String) -> Listed {
    Listed { oid, name, schema: oids::PG_CATALOG, owner: oids::USER }
}

fn defined(sources: &TableContext<'_>, it: &TextSearchObject) -> Listed {
    Listed { oid: it.id, name: it.name.clone(), schema: it.schema.oid(), owner: sources.owner(Some(&it.acl)).0 }
}

fn configurations<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = Listed> + 'a {
    let own = sources.catalog.text_search_objects().filter(|object| object.mapping().is_some());
    Config::all().map(|it| built_in(it.oid(), it.name().to_owned())).chain(own.map(|it| defined(sources, it)))
}

system_table! {
    CONFIG = "pg_catalog"."pg_ts_config"(3602), |sources| configurations(sources), |config| {
        "oid" "oid" = Value::Oid(config.oid);
        "cfgname" "name" = config.name;
        "cfgnamespace" "oid" = Value::Oid(config.schema);
        "cfgowner" "oid" = Value::Oid(config.owner);
        "cfgparser" "oid" = Value::Oid(DEFAULT_PARSER);
    }
}

/// The configuration, the token type, the position among that type's dictionaries, and the dictionary.
fn mappings(sources: &TableContext<'_>) -> Vec<(u32, i32, i32, u32)> {
    let mut rows = Vec::new();
    for config in Config::all() {
        rows.extend(token_dictionaries(config).map(|(token, dictionary)| (config.oid(), token, 1, dictionary)));
    }
    for object in sources.catalog.text_search_objects() {
        for (token, dictionaries) in object.mapping().into_iter().flatten() {
            rows.extend((1..).zip(dictionaries).map(|(number, oid)| (object.id, i32::from(*token), number, *oid)));
        }
    }
    rows
}

system_table! {
    CONFIG_MAP = "pg_catalog"."pg_ts_config_map"(3603), |sources| mappings(sources),
    |(config, token_type, number, dictionary)| {
        "mapcfg" "oid" = Value::Oid(config);
        "maptokentype" "int4" = token_type;
        "mapseqno" "int4" = number;
        "mapdict" "oid" = Value::Oid(dictionary);
    }
}

/// Each dictionary with its template and its options.
fn all_dictionaries(sources: &TableContext<'_>) -> Vec<(Listed, DictionaryTemplate, Option<String>)> {
    let mut rows = Vec::from_iter(dictionaries().map(|(oid, name, language)| {
        let template = language.map_or(DictionaryTemplate::Simple, |_| DictionaryTemplate::Snowball);
        (built_in(oid, name), template, language.map(|language| format!("language = '{language}'")))
    }));
    if sources.catalog.extension(UNACCENT).is_some() {
        let schema = schema_of_member(sources, Some(UNACCENT));
        let listed = Listed { schema, ..built_in(UNACCENT_DICTIONARY, UNACCENT.to_owned()) };
        rows.push((listed, DictionaryTemplate::Unaccent, Some("rules = 'unaccent'".to_owned())));
    }
    for object in sources.catalog.text_search_objects() {
        if let TextSearchDefinition::Dictionary(template, options) = &object.definition {
            let options = Vec::from_iter(options.iter().map(|(name, value)| format!("{name} = '{value}'")));
            rows.push((defined(sources, object), *template, (!options.is_empty()).then(|| options.join(", "))));
        }
    }
    rows
}

system_table! {
    DICTIONARY = "pg_catalog"."pg_ts_dict"(3600), |sources| all_dictionaries(sources),
    |(dictionary, template, options)| {
        "oid" "oid" = Value::Oid(dictionary.oid);
        "dictname" "name" = dictionary.name;
        "dictnamespace" "oid" = Value::Oid(dictionary.schema);
        "dictowner" "oid" = Value::Oid(dictionary.owner);
        "dicttemplate" "oid" = Value::Oid(template.oid());
        "dictinitoption" "text" = options;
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
    |sources| DictionaryTemplate::ALL
        .into_iter()
        .filter(|it| *it != DictionaryTemplate::Unaccent || sources.catalog.extension(UNACCENT).is_some()),
    |template| {
        "oid" "oid" = Value::Oid(template.oid());
        "tmplname" "name" = template.name();
        "tmplnamespace" "oid" =
            Value::Oid(schema_of_member(sources, (template == DictionaryTemplate::Unaccent).then_some(UNACCENT)));
        "tmplinit" "regproc" = support_function("");
        "tmpllexize" "regproc" = support_function("");
    }
}
