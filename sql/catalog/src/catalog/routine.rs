//! User-defined functions, procedures, aggregates and operators, and their lookup by name and signature.
//!
//! A signature refers to the database's own types by OID, so it follows every change of a type or a table.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Acl, Address, Catalog, CatalogType, Comments, Object, PinnedNames, SchemaName, SearchPath, oids, undefined_schema,
};
use crate::error::Error;
use crate::parse::ddl::{
    Language, Parallel, ParameterMode, PseudoType, RoutineBody, RoutineKind, RoutineVolatility, TEMPORARY_SCHEMA,
};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::types::Type;

/// A function, a procedure, an aggregate or an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routine {
    pub id: u32,
    pub name: String,
    pub schema: SchemaName,
    pub acl: Acl,
    pub comments: Comments,
    pub kind: RoutineKind,
    pub parameters: Vec<RoutineParameter>,
    /// `record` for several output parameters; `void` for a procedure without any.
    pub result: SignatureType,
    pub returns_set: bool,
    pub language: Language,
    pub body: RoutineBody,
    /// The meaning of the names in each statement of an SQL-standard body. Empty if the routine was stored below
    /// feature level 4, until DDL changes a name that it may use.
    pub names: Vec<Arc<PinnedNames>>,
    pub volatility: RoutineVolatility,
    pub is_strict: bool,
    pub is_leakproof: bool,
    pub is_security_definer: bool,
    pub parallel: Parallel,
    pub cost: Estimate,
    /// 0 unless it returns a set.
    pub rows: Estimate,
    /// The SET clauses: names in lower case, and values as SHOW prints them.
    pub settings: Vec<(String, String)>,
    /// The objects and parts that its defaults and an SQL-standard body use.
    pub uses: Vec<Address>,
    /// Replaces the body of an aggregate, an operator or a constructor.
    pub composition: Option<Composition>,
}

/// The definition of a routine without a body. Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Composition {
    Aggregate(AggregateDefinition),
    Operator(SupportingFunction),
    /// A function that makes a value of its result type, which is a range or multirange type.
    RangeConstructor,
}

/// Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AggregateDefinition {
    /// From the state and a row's arguments to the next state.
    pub transition: SupportingFunction,
    pub state: SignatureType,
    /// The first state as text; NULL if `None`.
    pub initial: Option<String>,
    /// From the last state to the result.
    pub finalizer: Option<SupportingFunction>,
    /// Whether the finalizer also takes a NULL for each argument.
    pub has_extra_arguments: bool,
}

/// A function that an aggregate or an operator calls. Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupportingFunction {
    pub oid: u32,
    /// The name of a built-in function.
    pub built_in: Option<String>,
}

/// COST or ROWS. It is never NaN.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate(pub f32);

impl Eq for Estimate {}

/// A parameter of a routine, or a column of RETURNS TABLE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutineParameter {
    pub name: Option<String>,
    pub mode: ParameterMode,
    pub ty: SignatureType,
    /// A stored expression.
    pub default: Option<String>,
}

/// The type of a parameter or result. Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignatureType {
    /// Without a modifier. Includes `void` and `record`.
    BuiltIn(Type),
    Pseudo(PseudoType),
    /// The OID of a [`CatalogType`]: an enum, a composite type, a domain, a row type or an extension's type.
    Defined(u32),
}

impl SignatureType {
    /// `pg_type.oid`.
    pub fn oid(&self) -> u32 {
        match self {
            SignatureType::BuiltIn(ty) => ty.oid(),
            SignatureType::Pseudo(pseudo) => pseudo.oid(),
            SignatureType::Defined(oid) => *oid,
        }
    }

    /// The type's definition, unless it is built in.
    pub fn definition<'c>(&self, catalog: &'c Catalog) -> Option<CatalogType<'c>> {
        if let SignatureType::Defined(oid) = self { catalog.type_by_oid(*oid) } else { None }
    }

    /// The type of its values, and the id of its domain. `None` for `trigger` and the polymorphic types.
    pub fn resolved(&self, catalog: &Catalog) -> Option<(Type, Option<u32>)> {
        match self {
            SignatureType::BuiltIn(ty) => Some((ty.clone(), None)),
            _ => {
                self.definition(catalog).map(|found| (found.value_type(), found.domain().map(|domain| domain.shape.id)))
            }
        }
    }

    /// The pseudo-type, if arguments determine it.
    pub fn polymorphic(&self) -> Option<PseudoType> {
        match self {
            SignatureType::Pseudo(pseudo) if *pseudo != PseudoType::Trigger => Some(*pseudo),
            _ => None,
        }
    }

    /// Its name as the session would write it.
    pub fn visible_name(&self, catalog: &Catalog, path: &SearchPath<'_>) -> String {
        match self {
            SignatureType::BuiltIn(ty) => ty.plain_name(),
            SignatureType::Pseudo(pseudo) => pseudo.name().to_owned(),
            SignatureType::Defined(oid) => {
                self.definition(catalog).map_or_else(|| oid.to_string(), |found| catalog.visible_type_name(path, found))
            }
        }
    }
}

impl Routine {
    /// A strict, volatile function of `pg_catalog` without a body. It stands for built-in code that runs statements.
    pub fn built_in(id: u32, name: &str, result: Type) -> Routine {
        Routine {
            id,
            name: name.to_owned(),
            schema: SchemaName { id: oids::PG_CATALOG, name: "pg_catalog".into() },
            acl: Acl::initial(ObjectKind::Function, None),
            comments: Comments::new(),
            kind: RoutineKind::Function,
            parameters: Vec::new(),
            result: SignatureType::BuiltIn(result),
            returns_set: false,
            language: Language::Sql,
            body: RoutineBody::Text(String::new()),
            names: Vec::new(),
            volatility: RoutineVolatility::Volatile,
            is_strict: true,
            is_leakproof: false,
            is_security_definer: false,
            parallel: Parallel::Unsafe,
            cost: Estimate(100.0),
            rows: Estimate(0.0),
            settings: Vec::new(),
            uses: Vec::new(),
            composition: None,
        }
    }

    /// Whether it comes from [`Routine::built_in`], and so is in no catalog.
    pub fn is_built_in(&self) -> bool {
        *self.schema.name == *"pg_catalog"
    }

    /// The parameters that identify it among its overloads.
    pub fn inputs(&self) -> impl Iterator<Item = &RoutineParameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_input())
    }

    /// The parameters that make up its result.
    pub fn outputs(&self) -> impl Iterator<Item = &RoutineParameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_output())
    }

    /// The OIDs of the types of its inputs.
    pub fn input_oids(&self) -> Vec<u32> {
        self.inputs().map(|parameter| parameter.ty.oid()).collect()
    }

    /// Present for an aggregate.
    pub fn aggregate(&self) -> Option<&AggregateDefinition> {
        if let Some(Composition::Aggregate(definition)) = &self.composition { Some(definition) } else { None }
    }

    /// Whether CREATE TYPE AS RANGE has made it.
    pub fn is_range_constructor(&self) -> bool {
        self.composition == Some(Composition::RangeConstructor)
    }

    /// Whether only triggers can call it.
    pub fn returns_trigger(&self) -> bool {
        self.result == SignatureType::Pseudo(PseudoType::Trigger)
    }

    /// Its kind in messages about privileges.
    pub fn object_kind(&self) -> ObjectKind {
        if self.kind == RoutineKind::Procedure { ObjectKind::Procedure } else { ObjectKind::Function }
    }
}

impl Acl {
    /// The privileges of a new object when no default privileges are set. Every role may execute a routine.
    pub fn initial(kind: ObjectKind, owner: Option<String>) -> Acl {
        match kind {
            ObjectKind::Function | ObjectKind::Procedure => {
                Acl { owner, ..Acl::granted_to_public(Privileges::EXECUTE) }
            }
            _ => Acl::owned_by(owner),
        }
    }
}

impl Catalog {
    /// A routine by its id, which is its OID.
    pub fn routine(&self, id: u32) -> Option<&Arc<Routine>> {
        if let Object::Routine(routine) = self.object(id)? { Some(routine) } else { None }
    }

    /// Whether any routine exists. Takes constant time.
    pub fn has_routines(&self) -> bool {
        !self.routines.is_empty()
    }

    /// The overloads of a name in a schema.
    pub fn routines_in(&self, schema: u32, name: &str) -> impl Iterator<Item = &Arc<Routine>> + use<'_> {
        let found = self.routines.range((schema, name.to_owned(), 0)..=(schema, name.to_owned(), u32::MAX));
        found.filter_map(|((.., id), ())| self.routine(*id))
    }

    /// The routines that a name may mean, in the order of the search path, without those that an earlier one with the
    /// same input types hides. Temporary routines are found only by a qualified name.
    ///
    /// `rows` gets the ids of the catalog rows that change if the result does, apart from the routines' own.
    ///
    /// # Errors
    /// 3F000 and 42501 for a schema that is written.
    pub fn find_routines(
        &self,
        path: &SearchPath<'_>,
        schema: Option<&str>,
        name: &str,
        rows: &mut Vec<u32>,
    ) -> Result<Vec<&Arc<Routine>>, Error> {
        let searched = match schema {
            Some(schema) => {
                self.schema_oid(schema).ok_or_else(|| undefined_schema(schema))?;
                path.require_usage(self, Some(schema))?;
                vec![schema.to_owned()]
            }
            None => path.searched(self).into_iter().filter(|schema| schema != TEMPORARY_SCHEMA).collect(),
        };
        let mut found: Vec<&Arc<Routine>> = Vec::new();
        for listed in searched.iter().filter(|schema| super::system_schema(schema).is_none()) {
            let Some(schema) = self.schema(listed) else {
                rows.push(oids::name_row(listed, None));
                continue;
            };
            if !path.may_use(schema) {
                rows.extend(self.privilege_rows(schema));
                continue;
            }
            rows.push(oids::name_row(&schema.name, Some(name)));
            for routine in self.routines_in(schema.id, name) {
                if found.iter().all(|earlier| earlier.input_oids() != routine.input_oids()) {
                    found.push(routine);
                }
            }
        }
        Ok(found)
    }

    /// Whether its unqualified name and input types mean this routine, if no built-in function hides it.
    pub fn routine_is_visible(&self, path: &SearchPath<'_>, routine: &Routine) -> bool {
        self.find_routines(path, None, &routine.name, &mut Vec::new())
            .is_ok_and(|found| found.iter().any(|other| other.id == routine.id))
    }
}
