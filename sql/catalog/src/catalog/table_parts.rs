//! The parts that a table's definition holds, apart from columns and indexes.
//!
//! The module of each subject has the operations that need the table or the catalog.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{PinnedName, PinnedNames};
use crate::collation::KeyOrder;
use crate::corrections::Semantics;
use crate::error::Error;
use crate::parse::ddl::{
    Action, CheckOption, Indexed, PartitionBound, PartitionStrategy, PolicyCommand, Timing, TriggerEvent, TriggerState,
    TriggerTime,
};
use crate::types::Type;
use crate::value::Value;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    pub id: u32,
    pub name: String,
    pub expression: String,
    /// The rows that predate the constraint satisfy it too.
    pub valid: bool,
    /// The oldest semantics under which a row may have passed it.
    #[serde(skip)]
    pub semantics: Semantics,
    /// NOT ENFORCED. Such a check is never `valid`.
    #[serde(skip)]
    pub is_unenforced: bool,
}

/// A foreign key, kept with the child table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignKey {
    pub id: u32,
    pub name: String,
    pub columns: Vec<usize>,
    pub parent: u32,
    /// The parent's columns, one for each of `columns`.
    pub referenced: Vec<usize>,
    /// The parent's index whose entries prove that a key exists.
    pub index: u32,
    pub match_full: bool,
    pub on_update: Action,
    pub on_delete: Action,
    /// The columns that ON DELETE SET changes; empty for all.
    pub set_on_delete: Vec<usize>,
    pub timing: Timing,
    /// The rows that predate the constraint satisfy it too.
    pub valid: bool,
    /// NOT ENFORCED. Such a key is never `valid`.
    #[serde(skip)]
    pub is_unenforced: bool,
}

/// A foreign key as its parent table records it. A new child thus changes the parent's descriptor, which invalidates
/// statements planned with the old one (rule 14, catalog validation).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub child: u32,
    pub foreign_key: u32,
    pub referenced: Vec<usize>,
    /// A copy of [`ForeignKey::is_unenforced`].
    #[serde(skip)]
    pub is_unenforced: bool,
}

/// A trigger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trigger {
    /// Its OID.
    pub id: u32,
    pub name: String,
    pub time: TriggerTime,
    /// Sorted.
    pub events: Vec<TriggerEvent>,
    /// The ids of the columns of UPDATE OF.
    pub columns: Vec<usize>,
    pub for_each_row: bool,
    /// Of a constraint trigger.
    pub constraint: Option<Timing>,
    /// The table after FROM, of a constraint trigger.
    pub referenced: Option<u32>,
    pub old_table: Option<String>,
    pub new_table: Option<String>,
    /// WHEN, as a stored expression over OLD and NEW.
    pub condition: Option<String>,
    /// The id of its routine.
    pub function: u32,
    pub arguments: Vec<String>,
    pub state: TriggerState,
}

/// A trigger function that is no object of the catalog. Its number is its OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuiltInTrigger {
    /// Skips an update that changes nothing.
    SuppressRedundantUpdates = 1291,
    /// Computes a `tsvector` column with the configuration that an argument names.
    UpdateVector = 3752,
    /// The same with the configuration in a column.
    UpdateVectorByColumn = 3753,
}

impl BuiltInTrigger {
    /// All of them.
    pub const ALL: [BuiltInTrigger; 3] =
        [BuiltInTrigger::SuppressRedundantUpdates, BuiltInTrigger::UpdateVector, BuiltInTrigger::UpdateVectorByColumn];

    /// The name of the function.
    pub fn name(self) -> &'static str {
        match self {
            BuiltInTrigger::SuppressRedundantUpdates => "suppress_redundant_updates_trigger",
            BuiltInTrigger::UpdateVector => "tsvector_update_trigger",
            BuiltInTrigger::UpdateVectorByColumn => "tsvector_update_trigger_column",
        }
    }
}

/// A policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Its OID.
    pub id: u32,
    pub name: String,
    pub is_permissive: bool,
    pub command: PolicyCommand,
    /// The roles that it applies to; empty for PUBLIC.
    pub roles: Vec<String>,
    pub using: Option<PolicyCondition>,
    pub check: Option<PolicyCondition>,
}

/// USING or WITH CHECK. This is a stored message: never reuse a tag.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PolicyCondition {
    /// The condition's SQL text, which never changes. `names` and `table` resolve the names in it.
    #[prost(string, tag = "1")]
    pub text: String,
    #[prost(message, required, tag = "2")]
    pub names: PinnedNames,
    /// The policy's own table, under the names that it and its columns had.
    #[prost(message, required, tag = "3")]
    pub table: PinnedName,
    #[prost(bool, tag = "4")]
    pub has_subquery: bool,
}

/// The query and options of a view. Its dependencies are those of [`Part::Query`](super::Part::Query).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// As it was written. Its names have the meaning that `names` gives them.
    pub query: String,
    pub names: Arc<PinnedNames>,
    pub updatability: Updatability,
    pub is_materialized: bool,
    /// False for a materialized view WITH NO DATA.
    pub is_populated: bool,
    pub check_option: Option<CheckOption>,
    pub security_barrier: Option<bool>,
    pub security_invoker: Option<bool>,
    /// The names of its options, in the order in which they were last set.
    pub option_order: Vec<String>,
}

/// Whether a view is automatically updatable, or the reason why not. Stored by variant index: only append.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Updatability {
    #[default]
    NotOneTable,
    /// The view selects from this table or view. `columns` has the id of the base column that each one shows unchanged.
    Through {
        table: u32,
        columns: Vec<Option<usize>>,
    },
    Distinct,
    GroupBy,
    Having,
    SetOperation,
    With,
    Limit,
    Aggregates,
    WindowFunctions,
    SetReturningFunctions,
}

impl Updatability {
    /// The reason why a command cannot write through the view, as the detail of an error.
    pub fn not_updatable_reason(&self, assigns_columns: bool) -> Option<&'static str> {
        Some(match self {
            Self::Through { columns, .. } if !assigns_columns || columns.iter().any(Option::is_some) => return None,
            Self::Through { .. } => "Views that have no updatable columns are not automatically updatable.",
            Self::NotOneTable => {
                "Views that do not select from a single table or view are not automatically updatable."
            }
            Self::Distinct => "Views containing DISTINCT are not automatically updatable.",
            Self::GroupBy => "Views containing GROUP BY are not automatically updatable.",
            Self::Having => "Views containing HAVING are not automatically updatable.",
            Self::SetOperation => "Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.",
            Self::With => "Views containing WITH are not automatically updatable.",
            Self::Limit => "Views containing LIMIT or OFFSET are not automatically updatable.",
            Self::Aggregates => "Views that return aggregate functions are not automatically updatable.",
            Self::WindowFunctions => "Views that return window functions are not automatically updatable.",
            Self::SetReturningFunctions => "Views that return set-returning functions are not automatically updatable.",
        })
    }
}

/// The place of a table in an inheritance tree. The default is a table outside any.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Inheritance {
    /// The ids of its direct parents, in the order in which they were declared.
    #[prost(uint32, repeated, tag = "1")]
    pub parents: Vec<u32>,
    /// The ids of its direct children.
    #[prost(uint32, repeated, tag = "2")]
    pub children: Vec<u32>,
    /// The ids of the columns that it has only because a parent has them.
    #[prost(uint32, repeated, tag = "3")]
    pub nonlocal_columns: Vec<u32>,
    /// The ids of the checks that it has only because a parent has them.
    #[prost(uint32, repeated, tag = "4")]
    pub nonlocal_checks: Vec<u32>,
    /// The ids of its NO INHERIT checks.
    #[prost(uint32, repeated, tag = "5")]
    pub private_checks: Vec<u32>,
}

/// The key and the partitions of a partitioned table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitioning {
    pub strategy: PartitionStrategy,
    pub keys: Vec<PartitionKey>,
    /// In the order of their bounds, the default partition last.
    pub partitions: Vec<Partition>,
}

/// One column or expression of a partition key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionKey {
    /// A column by its id, or an expression.
    pub source: Indexed<usize>,
    pub ty: Type,
    /// Only ranges follow a collation.
    pub order: KeyOrder,
}

/// A partition as its parent lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    pub table: u32,
    pub bound: PartitionBound<BoundValue>,
}

/// A value in a partition bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundValue {
    /// In the key encoding.
    pub encoded: Vec<u8>,
    /// For display where the key encoding loses detail.
    pub text: String,
}

/// The link from a partition to its parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionParent {
    pub table: u32,
    /// The id of each inherited index, check, foreign key and trigger, with the id of the parent's.
    pub inherited: Vec<(u32, u32)>,
}

impl BoundValue {
    /// The encoding of NULL. It sorts after every value, so it also ends the keys that begin with a prefix.
    pub const NULL: &[u8] = &[0xFF];

    /// The key encoding of a value.
    pub fn encode(value: &Value, order: &KeyOrder) -> Result<Vec<u8>, Error> {
        let mut encoded = Vec::new();
        order.encode(value, &mut encoded).map(|()| encoded)
    }

    /// Whether it is NULL.
    pub fn is_null(&self) -> bool {
        self.encoded == BoundValue::NULL
    }
}

/// A table's entry in a publication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Its OID.
    pub id: u32,
    pub publication: u32,
    /// The ids of the published columns in ascending order; none for all.
    pub columns: Vec<usize>,
    pub filter: Option<String>,
}
