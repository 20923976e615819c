//! The functions of the built-in extensions `uuid-ossp`, `pgcrypto`, `citext` and `intarray`.

mod citext;
pub(super) mod intarray;
pub(super) mod pgcrypto;
mod uuid_ossp;

use uuid::Uuid;

use self::citext::{as_text, ignoring_case, on_text};
use super::registry::definition::CastContext::{Assignment, Implicit};
use super::registry::definition::{Definition, cast, function, operator};
use super::{pattern, regexp, system};
use crate::value::Value;

const UUID_OSSP: &str = "uuid-ossp";
const PGCRYPTO: &str = "pgcrypto";
const CITEXT: &str = "citext";

/// An operator on `citext` that is an operator on the texts.
macro_rules! text_operator {
    ($signature:literal, $eval:expr) => {
        operator($signature, |context, a, b| $eval(context, &as_text(a), &as_text(b))).extension(CITEXT)
    };
}

/// A regular expression function on `citext`, whose flags are the argument with this index.
macro_rules! regexp_function {
    ($signature:literal, $eval:expr, $flags:literal) => {
        function($signature, |context, a| $eval(context, &ignoring_case(a, $flags))).extension(CITEXT)
    };
}

pub(super) const DEFINITIONS: &[Definition] = &[
    function("uuid_nil() -> uuid", |_, _| Ok(Value::Uuid(Uuid::nil()))).extension(UUID_OSSP),
    function("uuid_ns_dns() -> uuid", |_, _| Ok(Value::Uuid(Uuid::NAMESPACE_DNS))).extension(UUID_OSSP),
    function("uuid_ns_url() -> uuid", |_, _| Ok(Value::Uuid(Uuid::NAMESPACE_URL))).extension(UUID_OSSP),
    function("uuid_ns_oid() -> uuid", |_, _| Ok(Value::Uuid(Uuid::NAMESPACE_OID))).extension(UUID_OSSP),
    function("uuid_ns_x500() -> uuid", |_, _| Ok(Value::Uuid(Uuid::NAMESPACE_X500))).extension(UUID_OSSP),
    function("uuid_generate_v1() -> uuid", uuid_ossp::v1).volatile().extension(UUID_OSSP),
    function("uuid_generate_v1mc() -> uuid", uuid_ossp::v1mc).volatile().extension(UUID_OSSP),
    function("uuid_generate_v3(namespace uuid, name text) -> uuid", uuid_ossp::v3).extension(UUID_OSSP),
    function("uuid_generate_v4() -> uuid", system::gen_random_uuid).volatile().extension(UUID_OSSP),
    function("uuid_generate_v5(namespace uuid, name text) -> uuid", uuid_ossp::v5).extension(UUID_OSSP),
    function("digest(text, text) -> bytea", pgcrypto::digest).extension(PGCRYPTO),
    function("digest(bytea, text) -> bytea", pgcrypto::digest).extension(PGCRYPTO),
    function("hmac(text, text, text) -> bytea", pgcrypto::hmac).extension(PGCRYPTO),
    function("hmac(bytea, bytea, text) -> bytea", pgcrypto::hmac).extension(PGCRYPTO),
    function("gen_random_bytes(int4) -> bytea", pgcrypto::gen_random_bytes).volatile().extension(PGCRYPTO),
    function("gen_salt(text) -> text", pgcrypto::gen_salt).volatile().extension(PGCRYPTO),
    function("gen_salt(text, int4) -> text", pgcrypto::gen_salt).volatile().extension(PGCRYPTO),
    function("crypt(text, text) -> text", pgcrypto::crypt).extension(PGCRYPTO),
    cast("citext -> text", Implicit, |_, value, _| Ok(as_text(value))).extension(CITEXT),
    cast("citext -> varchar", Implicit, |_, value, _| Ok(as_text(value))).extension(CITEXT),
    cast("bpchar -> citext", Assignment, citext::from_bpchar).extension(CITEXT),
    cast("bool -> citext", Assignment, citext::from_bool).extension(CITEXT),
    text_operator!("~~(citext, citext) -> bool", pattern::op_ilike),
    text_operator!("~~(citext, text) -> bool", pattern::op_ilike),
    text_operator!("~~*(citext, citext) -> bool", pattern::op_ilike),
    text_operator!("~~*(citext, text) -> bool", pattern::op_ilike),
    text_operator!("!~~(citext, citext) -> bool", pattern::op_not_ilike),
    text_operator!("!~~(citext, text) -> bool", pattern::op_not_ilike),
    text_operator!("!~~*(citext, citext) -> bool", pattern::op_not_ilike),
    text_operator!("!~~*(citext, text) -> bool", pattern::op_not_ilike),
    text_operator!("~(citext, citext) -> bool", pattern::op_match_insensitive),
    text_operator!("~(citext, text) -> bool", pattern::op_match_insensitive),
    text_operator!("~*(citext, citext) -> bool", pattern::op_match_insensitive),
    text_operator!("~*(citext, text) -> bool", pattern::op_match_insensitive),
    text_operator!("!~(citext, citext) -> bool", pattern::op_not_match_insensitive),
    text_operator!("!~(citext, text) -> bool", pattern::op_not_match_insensitive),
    text_operator!("!~*(citext, citext) -> bool", pattern::op_not_match_insensitive),
    text_operator!("!~*(citext, text) -> bool", pattern::op_not_match_insensitive),
    operator("~<~(citext, citext) -> bool", pattern::op_bytewise_less).extension(CITEXT),
    operator("~<=~(citext, citext) -> bool", pattern::op_bytewise_less_equal).extension(CITEXT),
    operator("~>=~(citext, citext) -> bool", pattern::op_bytewise_greater_equal).extension(CITEXT),
    operator("~>~(citext, citext) -> bool", pattern::op_bytewise_greater).extension(CITEXT),
    regexp_function!("regexp_match(citext, citext) -> text[]", regexp::regexp_match, 2),
    regexp_function!("regexp_match(citext, citext, text) -> text[]", regexp::regexp_match, 2),
    regexp_function!("regexp_matches(citext, citext) -> setof text[]", regexp::regexp_matches, 2),
    regexp_function!("regexp_matches(citext, citext, text) -> setof text[]", regexp::regexp_matches, 2),
    regexp_function!("regexp_replace(citext, citext, text) -> text", regexp::regexp_replace, 3),
    regexp_function!("regexp_replace(citext, citext, text, text) -> text", regexp::regexp_replace, 3),
    regexp_function!("regexp_split_to_array(citext, citext) -> text[]", regexp::regexp_split_to_array, 2),
    regexp_function!("regexp_split_to_array(citext, citext, text) -> text[]", regexp::regexp_split_to_array, 2),
    regexp_function!("regexp_split_to_table(citext, citext) -> setof text", regexp::regexp_split_to_table, 2),
    regexp_function!("regexp_split_to_table(citext, citext, text) -> setof text", regexp::regexp_split_to_table, 2),
    function("strpos(citext, citext) -> int4", |c, a| citext::strpos(c, &on_text(a))).extension(CITEXT),
    function("replace(citext, citext, citext) -> text", |c, a| citext::replace(c, &on_text(a))).extension(CITEXT),
    function("split_part(citext, citext, int4) -> text", |c, a| citext::split_part(c, &on_text(a))).extension(CITEXT),
    function("translate(citext, citext, text) -> text", |c, a| citext::translate(c, &on_text(a))).extension(CITEXT),
];
