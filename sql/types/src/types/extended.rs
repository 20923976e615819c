//! The built-in types whose values are a [`Datum`](crate::value::Datum) and not a variant of `Value`.
//!
//! To add one: list it here, implement `Datum` and [`Encoding`](crate::extended::Encoding) for its values, and register
//! its codec in [`crate::extended`]. Keys, rows, arrays, the executor and COPY then work without further changes.

use super::{Category, Type};

/// The catalog properties of an extended type.
pub(super) struct Properties {
    pub oid: u32,
    pub array_oid: u32,
    /// `pg_type.typname`, then the name that `format_type` prints if that differs.
    pub names: &'static [&'static str],
    pub category: Category,
    pub length: i16,
}

macro_rules! extended_types {
    ($($variant:ident $oid:literal $array_oid:literal $category:ident $length:literal [$($name:literal),+];)*) => {
        /// One of the extended types.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Extended {
            $(#[doc = concat!($("`", $name, "` "),+)] $variant,)*
        }

        impl Extended {
            /// All of them.
            pub const ALL: &[Extended] = &[$(Extended::$variant),*];

            pub(super) fn properties(self) -> &'static Properties {
                match self {
                    $(Extended::$variant => &Properties {
                        oid: $oid,
                        array_oid: $array_oid,
                        names: &[$($name),+],
                        category: Category::$category,
                        length: $length,
                    },)*
                }
            }
        }
    };
}

extended_types! {
    Json 114 199 User -1 ["json"];
    Jsonb 3802 3807 User -1 ["jsonb"];
    JsonPath 4072 4073 User -1 ["jsonpath"];
    Inet 869 1041 Network -1 ["inet"];
    Cidr 650 651 Network -1 ["cidr"];
    MacAddr 829 1040 User 6 ["macaddr"];
    MacAddr8 774 775 User 8 ["macaddr8"];
    Bit 1560 1561 BitString -1 ["bit"];
    VarBit 1562 1563 BitString -1 ["varbit", "bit varying"];
    TimeTz 1266 1270 DateTime 12 ["timetz", "time with time zone"];
    Int2Vector 22 1006 Array -1 ["int2vector"];
    OidVector 30 1013 Array -1 ["oidvector"];
    Regproc 24 1008 Numeric 4 ["regproc"];
    Regprocedure 2202 2207 Numeric 4 ["regprocedure"];
    Regnamespace 4089 4090 Numeric 4 ["regnamespace"];
    Regdictionary 3769 3770 Numeric 4 ["regdictionary"];
    Regoperator 2204 2209 Numeric 4 ["regoperator"];
    Regrole 4096 4097 Numeric 4 ["regrole"];
    Int4Range 3904 3905 Range -1 ["int4range"];
    NumRange 3906 3907 Range -1 ["numrange"];
    TsRange 3908 3909 Range -1 ["tsrange"];
    TsTzRange 3910 3911 Range -1 ["tstzrange"];
    DateRange 3912 3913 Range -1 ["daterange"];
    Int8Range 3926 3927 Range -1 ["int8range"];
    Citext 12000 12001 String -1 ["citext"];
    Hstore 12002 12003 User -1 ["hstore"];
    Tid 27 1010 User 6 ["tid"];
    Refcursor 1790 2201 User -1 ["refcursor"];
    TsVector 3614 3643 User -1 ["tsvector"];
    TsQuery 3615 3645 User -1 ["tsquery"];
    Regconfig 3734 3735 Numeric 4 ["regconfig"];
    Vector 12004 12005 User -1 ["vector"];
    HalfVec 12006 12007 User -1 ["halfvec"];
    SparseVec 12008 12009 User -1 ["sparsevec"];
    Ltree 12010 12011 User -1 ["ltree"];
    Lquery 12012 12013 User -1 ["lquery"];
    LtxtQuery 12014 12015 User -1 ["ltxtquery"];
    Xid 28 1011 User 4 ["xid"];
    Lsn 3220 3221 User 8 ["pg_lsn"];
    Money 790 791 Money 8 ["money"];
    Point 600 1017 Geometric 16 ["point"];
    Xml 142 143 User -1 ["xml"];
    Int4Multirange 4451 6150 Multirange -1 ["int4multirange"];
    NumMultirange 4532 6151 Multirange -1 ["nummultirange"];
    TsMultirange 4533 6152 Multirange -1 ["tsmultirange"];
    TsTzMultirange 4534 6153 Multirange -1 ["tstzmultirange"];
    DateMultirange 4535 6155 Multirange -1 ["datemultirange"];
    Int8Multirange 4536 6157 Multirange -1 ["int8multirange"];
    Regoper 2203 2208 Numeric 4 ["regoper"];
    Cstring 2275 1263 Pseudo -2 ["cstring"];
}

const MULTIRANGES: [(Extended, Extended); 6] = [
    (Extended::Int4Range, Extended::Int4Multirange),
    (Extended::Int8Range, Extended::Int8Multirange),
    (Extended::NumRange, Extended::NumMultirange),
    (Extended::TsRange, Extended::TsMultirange),
    (Extended::TsTzRange, Extended::TsTzMultirange),
    (Extended::DateRange, Extended::DateMultirange),
];

impl Extended {
    /// The type without a modifier.
    pub const fn ty(self) -> Type {
        Type::Extended(self, None)
    }

    /// The type with this OID.
    pub fn from_oid(oid: u32) -> Option<Extended> {
        Extended::ALL.iter().copied().find(|kind| kind.properties().oid == oid)
    }

    /// The extension that must be installed before the type can be named.
    pub fn extension(self) -> Option<&'static str> {
        match self {
            Extended::Citext | Extended::Hstore => Some(self.name()),
            Extended::Vector | Extended::HalfVec | Extended::SparseVec => Some("vector"),
            Extended::Ltree | Extended::Lquery | Extended::LtxtQuery => Some("ltree"),
            _ => None,
        }
    }

    /// `pg_type.typname`
    pub fn name(self) -> &'static str {
        self.properties().names[0]
    }

    /// The first feature level whose binaries have the type.
    pub fn feature_level(self) -> u32 {
        match self {
            _ if self >= Extended::Money => 5,
            _ if self >= Extended::Vector => 4,
            _ => 3,
        }
    }

    /// The largest modifier of a type of the extension `vector`, which is its number of dimensions.
    pub fn max_dimensions(self) -> Option<u32> {
        match self {
            Extended::Vector | Extended::HalfVec => Some(16_000),
            Extended::SparseVec => Some(1_000_000_000),
            _ => None,
        }
    }

    /// Whether SQL can compare, sort and index its values.
    pub fn is_comparable(self) -> bool {
        !matches!(
            self,
            Extended::Cstring
                | Extended::Json
                | Extended::JsonPath
                | Extended::Refcursor
                | Extended::Lquery
                | Extended::LtxtQuery
                | Extended::Point
                | Extended::Xml
        )
    }

    /// The type of a range's bounds.
    pub fn range_subtype(self) -> Option<Type> {
        Some(match self {
            Extended::Int4Range => Type::Int32,
            Extended::Int8Range => Type::Int64,
            Extended::NumRange => Type::Numeric(None),
            Extended::TsRange => Type::Timestamp(None),
            Extended::TsTzRange => Type::TimestampTz(None),
            Extended::DateRange => Type::Date,
            _ => return None,
        })
    }

    /// The multirange type of a range type.
    pub fn multirange(self) -> Option<Extended> {
        MULTIRANGES.into_iter().find(|(range, _)| *range == self).map(|(_, multirange)| multirange)
    }

    /// The range type of a multirange type.
    pub fn member_range(self) -> Option<Extended> {
        MULTIRANGES.into_iter().find(|(_, multirange)| *multirange == self).map(|(range, _)| range)
    }

    /// The element type of a vector. A vector is cast to an array wherever an array is expected.
    pub fn vector_element(self) -> Option<Type> {
        match self {
            Extended::Int2Vector => Some(Type::Int16),
            Extended::OidVector => Some(Type::Oid),
            _ => None,
        }
    }
}
