//! The operator classes of the access methods, with PostgreSQL's names and OIDs.
//!
//! A class has no code here. It decides whether a definition is valid, and how it is shown in the catalog.

use super::IndexKey;
use crate::parse::ddl::AccessMethod::{self, Brin, Btree, Gin, Gist, Hash, Hnsw, IvfFlat, SpGist};
use crate::types::{Category, Extended, Type};

const ANY_ARRAY: u32 = 2277;
const ANY_ENUM: u32 = 3500;
const ANY_RANGE: u32 = 3831;
const ANY_MULTIRANGE: u32 = 4537;
const RECORD: u32 = 2249;
/// The classes of extensions are numbered from here, in the order of [`OF_EXTENSIONS`].
const FIRST_EXTENSION_OID: u32 = 15_000;

/// A row of `pg_opclass`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperatorClass {
    pub oid: u32,
    pub method: AccessMethod,
    pub name: &'static str,
    /// The OID of the type that it accepts.
    pub input: u32,
    pub family: u32,
    /// The OID of the type of its keys in PostgreSQL, or 0 for the input type and for a type that Quorate lacks.
    pub key_type: u32,
    pub is_default: bool,
    /// The extension without which it does not exist.
    pub extension: Option<&'static str>,
}

impl OperatorClass {
    /// All classes, including those of extensions that a database has not installed.
    pub fn all() -> impl Iterator<Item = OperatorClass> {
        let built_in = BUILT_IN.iter().map(|&(method, oid, name, input, family, key_type, is_default)| OperatorClass {
            oid,
            method,
            name,
            input,
            family,
            key_type,
            is_default,
            extension: None,
        });
        let of_extensions = OF_EXTENSIONS.iter().zip(FIRST_EXTENSION_OID..).map(|(class, oid)| {
            let &(method, extension, name, input, is_default) = class;
            OperatorClass { oid, method, name, input, family: oid, key_type: 0, is_default, extension: Some(extension) }
        });
        built_in.chain(of_extensions)
    }

    pub fn named(method: AccessMethod, name: &str) -> Option<OperatorClass> {
        OperatorClass::all().find(|class| class.method == method && class.name == name)
    }

    /// The class that a key names, or else the default for its type.
    pub fn of_key(method: AccessMethod, key: &IndexKey) -> Option<OperatorClass> {
        match key.class_name() {
            Some(name) => OperatorClass::named(method, name),
            None => OperatorClass::defaults(method, &key.ty).next(),
        }
    }

    /// The classes of a method that are used for a type when none is named, the best first.
    pub fn defaults(method: AccessMethod, ty: &Type) -> impl Iterator<Item = OperatorClass> {
        let of_input = move |input| {
            OperatorClass::all().filter(move |class| class.method == method && class.is_default && class.input == input)
        };
        inputs(ty).into_iter().flat_map(of_input)
    }

    /// Whether it can index values of this type.
    pub fn accepts(&self, ty: &Type) -> bool {
        inputs(ty).contains(&self.input)
    }
}

/// The input types that a value fits without conversion: its own, then a more general one.
fn inputs(ty: &Type) -> [u32; 2] {
    let general = match ty {
        Type::Array(_) => ANY_ARRAY,
        Type::Varchar(_) | Type::Extended(Extended::Citext, _) => Type::Text.oid(),
        Type::Extended(Extended::Cidr, _) => Extended::Inet.ty().oid(),
        Type::Regclass | Type::Regtype | Type::Extended(Extended::Regconfig, _) => Type::Oid.oid(),
        _ if ty.enum_labels().is_some() => ANY_ENUM,
        _ if ty.is_record() => RECORD,
        _ if ty.category() == Category::Range => ANY_RANGE,
        _ if ty.category() == Category::Multirange => ANY_MULTIRANGE,
        _ => ty.oid(),
    };
    [ty.oid(), general]
}

/// Method, OID, name, input type, family, key type, and whether it is the default.
const BUILT_IN: &[(AccessMethod, u32, &str, u32, u32, u32, bool)] = &[
    (Btree, 1978, "int4_ops", 23, 1976, 0, true),
    (Btree, 1979, "int2_ops", 21, 1976, 0, true),
    (Btree, 1981, "oid_ops", 26, 1989, 0, true),
    (Btree, 3122, "date_ops", 1082, 434, 0, true),
    (Btree, 3123, "float8_ops", 701, 1970, 0, true),
    (Btree, 3124, "int8_ops", 20, 1976, 0, true),
    (Btree, 3125, "numeric_ops", 1700, 1988, 0, true),
    (Btree, 3126, "text_ops", 25, 1994, 0, true),
    (Btree, 3127, "timestamptz_ops", 1184, 434, 0, true),
    (Btree, 3128, "timestamp_ops", 1114, 434, 0, true),
    (Btree, 4217, "text_pattern_ops", 25, 2095, 0, false),
    (Btree, 4218, "varchar_pattern_ops", 25, 2095, 0, false),
    (Btree, 4219, "bpchar_pattern_ops", 1042, 2097, 0, false),
    (Btree, 10000, "array_ops", 2277, 397, 0, true),
    (Btree, 10002, "bit_ops", 1560, 423, 0, true),
    (Btree, 10003, "bool_ops", 16, 424, 0, true),
    (Btree, 10004, "bpchar_ops", 1042, 426, 0, true),
    (Btree, 10006, "bytea_ops", 17, 428, 0, true),
    (Btree, 10007, "char_ops", 18, 429, 0, true),
    (Btree, 10009, "cidr_ops", 869, 1974, 0, false),
    (Btree, 10012, "float4_ops", 700, 1970, 0, true),
    (Btree, 10015, "inet_ops", 869, 1974, 0, true),
    (Btree, 10022, "interval_ops", 1186, 1982, 0, true),
    (Btree, 10024, "macaddr_ops", 829, 1984, 0, true),
    (Btree, 10026, "macaddr8_ops", 774, 3371, 0, true),
    (Btree, 10028, "name_ops", 19, 1994, 2275, true),
    (Btree, 10032, "oidvector_ops", 30, 1991, 0, true),
    (Btree, 10034, "record_ops", 2249, 2994, 0, true),
    (Btree, 10038, "time_ops", 1083, 1996, 0, true),
    (Btree, 10041, "timetz_ops", 1266, 2000, 0, true),
    (Btree, 10043, "varbit_ops", 1562, 2002, 0, true),
    (Btree, 10044, "varchar_ops", 25, 1994, 0, false),
    (Btree, 10047, "money_ops", 790, 2099, 0, true),
    (Btree, 10050, "tid_ops", 27, 2789, 0, true),
    (Btree, 10065, "uuid_ops", 2950, 2968, 0, true),
    (Btree, 10067, "pg_lsn_ops", 3220, 3253, 0, true),
    (Btree, 10069, "enum_ops", 3500, 3522, 0, true),
    (Btree, 10071, "tsvector_ops", 3614, 3626, 0, true),
    (Btree, 10074, "tsquery_ops", 3615, 3683, 0, true),
    (Btree, 10076, "range_ops", 3831, 3901, 0, true),
    (Btree, 10080, "multirange_ops", 4537, 4199, 0, true),
    (Btree, 10088, "jsonb_ops", 3802, 4033, 0, true),
    (Brin, 10092, "bytea_minmax_ops", 17, 4064, 17, true),
    (Brin, 10093, "bytea_bloom_ops", 17, 4578, 17, false),
    (Brin, 10094, "char_minmax_ops", 18, 4062, 18, true),
    (Brin, 10095, "char_bloom_ops", 18, 4577, 18, false),
    (Brin, 10096, "name_minmax_ops", 19, 4065, 19, true),
    (Brin, 10097, "name_bloom_ops", 19, 4579, 19, false),
    (Brin, 10098, "int8_minmax_ops", 20, 4054, 20, true),
    (Brin, 10099, "int8_minmax_multi_ops", 20, 4602, 20, false),
    (Brin, 10100, "int8_bloom_ops", 20, 4572, 20, false),
    (Brin, 10101, "int2_minmax_ops", 21, 4054, 21, true),
    (Brin, 10102, "int2_minmax_multi_ops", 21, 4602, 21, false),
    (Brin, 10103, "int2_bloom_ops", 21, 4572, 21, false),
    (Brin, 10104, "int4_minmax_ops", 23, 4054, 23, true),
    (Brin, 10105, "int4_minmax_multi_ops", 23, 4602, 23, false),
    (Brin, 10106, "int4_bloom_ops", 23, 4572, 23, false),
    (Brin, 10107, "text_minmax_ops", 25, 4056, 25, true),
    (Brin, 10108, "text_bloom_ops", 25, 4573, 25, false),
    (Brin, 10109, "oid_minmax_ops", 26, 4068, 26, true),
    (Brin, 10110, "oid_minmax_multi_ops", 26, 4606, 26, false),
    (Brin, 10111, "oid_bloom_ops", 26, 4580, 26, false),
    (Brin, 10112, "tid_minmax_ops", 27, 4069, 27, true),
    (Brin, 10113, "tid_bloom_ops", 27, 4581, 27, false),
    (Brin, 10114, "tid_minmax_multi_ops", 27, 4607, 27, false),
    (Brin, 10115, "float4_minmax_ops", 700, 4070, 700, true),
    (Brin, 10116, "float4_minmax_multi_ops", 700, 4608, 700, false),
    (Brin, 10117, "float4_bloom_ops", 700, 4582, 700, false),
    (Brin, 10118, "float8_minmax_ops", 701, 4070, 701, true),
    (Brin, 10119, "float8_minmax_multi_ops", 701, 4608, 701, false),
    (Brin, 10120, "float8_bloom_ops", 701, 4582, 701, false),
    (Brin, 10121, "macaddr_minmax_ops", 829, 4074, 829, true),
    (Brin, 10122, "macaddr_minmax_multi_ops", 829, 4609, 829, false),
    (Brin, 10123, "macaddr_bloom_ops", 829, 4583, 829, false),
    (Brin, 10124, "macaddr8_minmax_ops", 774, 4109, 774, true),
    (Brin, 10125, "macaddr8_minmax_multi_ops", 774, 4610, 774, false),
    (Brin, 10126, "macaddr8_bloom_ops", 774, 4584, 774, false),
    (Brin, 10127, "inet_minmax_ops", 869, 4075, 869, false),
    (Brin, 10128, "inet_minmax_multi_ops", 869, 4611, 869, false),
    (Brin, 10129, "inet_bloom_ops", 869, 4585, 869, false),
    (Brin, 10130, "inet_inclusion_ops", 869, 4102, 869, true),
    (Brin, 10131, "bpchar_minmax_ops", 1042, 4076, 1042, true),
    (Brin, 10132, "bpchar_bloom_ops", 1042, 4586, 1042, false),
    (Brin, 10133, "time_minmax_ops", 1083, 4077, 1083, true),
    (Brin, 10134, "time_minmax_multi_ops", 1083, 4612, 1083, false),
    (Brin, 10135, "time_bloom_ops", 1083, 4587, 1083, false),
    (Brin, 10136, "date_minmax_ops", 1082, 4059, 1082, true),
    (Brin, 10137, "date_minmax_multi_ops", 1082, 4605, 1082, false),
    (Brin, 10138, "date_bloom_ops", 1082, 4576, 1082, false),
    (Brin, 10139, "timestamp_minmax_ops", 1114, 4059, 1114, true),
    (Brin, 10140, "timestamp_minmax_multi_ops", 1114, 4605, 1114, false),
    (Brin, 10141, "timestamp_bloom_ops", 1114, 4576, 1114, false),
    (Brin, 10142, "timestamptz_minmax_ops", 1184, 4059, 1184, true),
    (Brin, 10143, "timestamptz_minmax_multi_ops", 1184, 4605, 1184, false),
    (Brin, 10144, "timestamptz_bloom_ops", 1184, 4576, 1184, false),
    (Brin, 10145, "interval_minmax_ops", 1186, 4078, 1186, true),
    (Brin, 10146, "interval_minmax_multi_ops", 1186, 4613, 1186, false),
    (Brin, 10147, "interval_bloom_ops", 1186, 4588, 1186, false),
    (Brin, 10148, "timetz_minmax_ops", 1266, 4058, 1266, true),
    (Brin, 10149, "timetz_minmax_multi_ops", 1266, 4604, 1266, false),
    (Brin, 10150, "timetz_bloom_ops", 1266, 4575, 1266, false),
    (Brin, 10151, "bit_minmax_ops", 1560, 4079, 1560, true),
    (Brin, 10152, "varbit_minmax_ops", 1562, 4080, 1562, true),
    (Brin, 10153, "numeric_minmax_ops", 1700, 4055, 1700, true),
    (Brin, 10154, "numeric_minmax_multi_ops", 1700, 4603, 1700, false),
    (Brin, 10155, "numeric_bloom_ops", 1700, 4574, 1700, false),
    (Brin, 10156, "uuid_minmax_ops", 2950, 4081, 2950, true),
    (Brin, 10157, "uuid_minmax_multi_ops", 2950, 4614, 2950, false),
    (Brin, 10158, "uuid_bloom_ops", 2950, 4589, 2950, false),
    (Brin, 10159, "range_inclusion_ops", 3831, 4103, 3831, true),
    (Gin, 10064, "array_ops", 2277, 2745, 2283, true),
    (Gin, 10073, "tsvector_ops", 3614, 3659, 25, true),
    (Gin, 10090, "jsonb_ops", 3802, 4036, 25, true),
    (Gin, 10091, "jsonb_path_ops", 3802, 4037, 23, false),
    (Gist, 10017, "inet_ops", 869, 3550, 0, false),
    (Gist, 10072, "tsvector_ops", 3614, 3655, 0, true),
    (Gist, 10075, "tsquery_ops", 3615, 3702, 20, true),
    (Gist, 10078, "range_ops", 3831, 3919, 0, true),
    (Gist, 10061, "point_ops", 600, 1029, 0, true),
    (Gist, 10082, "multirange_ops", 4537, 6158, 3831, true),
    (Hash, 10001, "array_ops", 2277, 627, 0, true),
    (Hash, 10005, "bpchar_ops", 1042, 427, 0, true),
    (Hash, 10008, "char_ops", 18, 431, 0, true),
    (Hash, 10010, "cidr_ops", 869, 1975, 0, false),
    (Hash, 10011, "date_ops", 1082, 435, 0, true),
    (Hash, 10013, "float4_ops", 700, 1971, 0, true),
    (Hash, 10014, "float8_ops", 701, 1971, 0, true),
    (Hash, 10016, "inet_ops", 869, 1975, 0, true),
    (Hash, 10019, "int2_ops", 21, 1977, 0, true),
    (Hash, 10020, "int4_ops", 23, 1977, 0, true),
    (Hash, 10021, "int8_ops", 20, 1977, 0, true),
    (Hash, 10023, "interval_ops", 1186, 1983, 0, true),
    (Hash, 10025, "macaddr_ops", 829, 1985, 0, true),
    (Hash, 10027, "macaddr8_ops", 774, 3372, 0, true),
    (Hash, 10029, "name_ops", 19, 1995, 0, true),
    (Hash, 10030, "numeric_ops", 1700, 1998, 0, true),
    (Hash, 10031, "oid_ops", 26, 1990, 0, true),
    (Hash, 10033, "oidvector_ops", 30, 1992, 0, true),
    (Hash, 10035, "record_ops", 2249, 6194, 0, true),
    (Hash, 10037, "text_ops", 25, 1995, 0, true),
    (Hash, 10039, "time_ops", 1083, 1997, 0, true),
    (Hash, 10040, "timestamptz_ops", 1184, 1999, 0, true),
    (Hash, 10042, "timetz_ops", 1266, 2001, 0, true),
    (Hash, 10045, "varchar_ops", 25, 1995, 0, false),
    (Hash, 10046, "timestamp_ops", 1114, 2040, 0, true),
    (Hash, 10048, "bool_ops", 16, 2222, 0, true),
    (Hash, 10049, "bytea_ops", 17, 2223, 0, true),
    (Hash, 10055, "tid_ops", 27, 2227, 0, true),
    (Hash, 10056, "text_pattern_ops", 25, 2229, 0, false),
    (Hash, 10057, "varchar_pattern_ops", 25, 2229, 0, false),
    (Hash, 10058, "bpchar_pattern_ops", 1042, 2231, 0, false),
    (Hash, 10066, "uuid_ops", 2950, 2969, 0, true),
    (Hash, 10070, "enum_ops", 3500, 3523, 0, true),
    (Hash, 10077, "range_ops", 3831, 3903, 0, true),
    (Hash, 10089, "jsonb_ops", 3802, 4034, 0, true),
    (Hash, 10081, "multirange_ops", 4537, 4225, 0, true),
    (SpGist, 10084, "quad_point_ops", 600, 4015, 0, true),
    (SpGist, 10085, "kd_point_ops", 600, 4016, 0, false),
    (SpGist, 10018, "inet_ops", 869, 3794, 0, true),
    (SpGist, 10079, "range_ops", 3831, 3474, 0, true),
    (SpGist, 10086, "text_ops", 25, 4017, 0, true),
];

/// Method, extension, name, input type, and whether it is the default. New classes go at the end.
const OF_EXTENSIONS: &[(AccessMethod, &str, &str, u32, bool)] = &[
    (Gin, "btree_gin", "bit_ops", 1560, true),
    (Gin, "btree_gin", "bool_ops", 16, true),
    (Gin, "btree_gin", "bpchar_ops", 1042, true),
    (Gin, "btree_gin", "bytea_ops", 17, true),
    (Gin, "btree_gin", "char_ops", 18, true),
    (Gin, "btree_gin", "cidr_ops", 650, true),
    (Gin, "btree_gin", "date_ops", 1082, true),
    (Gin, "btree_gin", "enum_ops", 3500, true),
    (Gin, "btree_gin", "float4_ops", 700, true),
    (Gin, "btree_gin", "float8_ops", 701, true),
    (Gin, "btree_gin", "inet_ops", 869, true),
    (Gin, "btree_gin", "int2_ops", 21, true),
    (Gin, "btree_gin", "int4_ops", 23, true),
    (Gin, "btree_gin", "int8_ops", 20, true),
    (Gin, "btree_gin", "interval_ops", 1186, true),
    (Gin, "btree_gin", "macaddr8_ops", 774, true),
    (Gin, "btree_gin", "macaddr_ops", 829, true),
    (Gin, "btree_gin", "name_ops", 19, true),
    (Gin, "btree_gin", "numeric_ops", 1700, true),
    (Gin, "btree_gin", "oid_ops", 26, true),
    (Gin, "btree_gin", "text_ops", 25, true),
    (Gin, "btree_gin", "time_ops", 1083, true),
    (Gin, "btree_gin", "timestamp_ops", 1114, true),
    (Gin, "btree_gin", "timestamptz_ops", 1184, true),
    (Gin, "btree_gin", "timetz_ops", 1266, true),
    (Gin, "btree_gin", "uuid_ops", 2950, true),
    (Gin, "btree_gin", "varbit_ops", 1562, true),
    (Gin, "btree_gin", "varchar_ops", 1043, true),
    (Gist, "btree_gist", "gist_bit_ops", 1560, true),
    (Gist, "btree_gist", "gist_bool_ops", 16, true),
    (Gist, "btree_gist", "gist_bpchar_ops", 1042, true),
    (Gist, "btree_gist", "gist_bytea_ops", 17, true),
    (Gist, "btree_gist", "gist_cidr_ops", 650, true),
    (Gist, "btree_gist", "gist_date_ops", 1082, true),
    (Gist, "btree_gist", "gist_enum_ops", 3500, true),
    (Gist, "btree_gist", "gist_float4_ops", 700, true),
    (Gist, "btree_gist", "gist_float8_ops", 701, true),
    (Gist, "btree_gist", "gist_inet_ops", 869, true),
    (Gist, "btree_gist", "gist_int2_ops", 21, true),
    (Gist, "btree_gist", "gist_int4_ops", 23, true),
    (Gist, "btree_gist", "gist_int8_ops", 20, true),
    (Gist, "btree_gist", "gist_interval_ops", 1186, true),
    (Gist, "btree_gist", "gist_macaddr8_ops", 774, true),
    (Gist, "btree_gist", "gist_macaddr_ops", 829, true),
    (Gist, "btree_gist", "gist_numeric_ops", 1700, true),
    (Gist, "btree_gist", "gist_oid_ops", 26, true),
    (Gist, "btree_gist", "gist_text_ops", 25, true),
    (Gist, "btree_gist", "gist_time_ops", 1083, true),
    (Gist, "btree_gist", "gist_timestamp_ops", 1114, true),
    (Gist, "btree_gist", "gist_timestamptz_ops", 1184, true),
    (Gist, "btree_gist", "gist_timetz_ops", 1266, true),
    (Gist, "btree_gist", "gist_uuid_ops", 2950, true),
    (Gist, "btree_gist", "gist_vbit_ops", 1562, true),
    (Hash, "citext", "citext_ops", 12000, true),
    (Gin, "pg_trgm", "gin_trgm_ops", 25, false),
    (Gist, "pg_trgm", "gist_trgm_ops", 25, false),
    (Gin, "hstore", "gin_hstore_ops", 12002, true),
    (Gist, "hstore", "gist_hstore_ops", 12002, true),
    (Hash, "hstore", "hash_hstore_ops", 12002, true),
    (Gist, "ltree", "gist_ltree_ops", 12010, true),
    (Gist, "ltree", "gist__ltree_ops", 12011, true),
    (Hash, "ltree", "hash_ltree_ops", 12010, true),
    (Hnsw, "vector", "vector_l2_ops", 12004, false),
    (Hnsw, "vector", "vector_ip_ops", 12004, false),
    (Hnsw, "vector", "vector_cosine_ops", 12004, false),
    (Hnsw, "vector", "vector_l1_ops", 12004, false),
    (Hnsw, "vector", "halfvec_l2_ops", 12006, false),
    (Hnsw, "vector", "halfvec_ip_ops", 12006, false),
    (Hnsw, "vector", "halfvec_cosine_ops", 12006, false),
    (Hnsw, "vector", "halfvec_l1_ops", 12006, false),
    (Hnsw, "vector", "sparsevec_l2_ops", 12008, false),
    (Hnsw, "vector", "sparsevec_ip_ops", 12008, false),
    (Hnsw, "vector", "sparsevec_cosine_ops", 12008, false),
    (Hnsw, "vector", "sparsevec_l1_ops", 12008, false),
    (Hnsw, "vector", "bit_hamming_ops", 1560, false),
    (Hnsw, "vector", "bit_jaccard_ops", 1560, false),
    (IvfFlat, "vector", "vector_l2_ops", 12004, true),
    (IvfFlat, "vector", "vector_ip_ops", 12004, false),
    (IvfFlat, "vector", "vector_cosine_ops", 12004, false),
    (IvfFlat, "vector", "halfvec_l2_ops", 12006, false),
    (IvfFlat, "vector", "halfvec_ip_ops", 12006, false),
    (IvfFlat, "vector", "halfvec_cosine_ops", 12006, false),
    (IvfFlat, "vector", "bit_hamming_ops", 1560, false),
    (Btree, "citext", "citext_ops", 12000, true),
    (Btree, "hstore", "btree_hstore_ops", 12002, true),
    (Btree, "ltree", "ltree_ops", 12010, true),
    (Btree, "vector", "vector_ops", 12004, true),
    (Btree, "vector", "halfvec_ops", 12006, true),
    (Btree, "vector", "sparsevec_ops", 12008, true),
    (Gin, "intarray", "gin__int_ops", 1007, false),
    (Gist, "intarray", "gist__int_ops", 1007, true),
    (Gist, "intarray", "gist__intbig_ops", 1007, false),
];
