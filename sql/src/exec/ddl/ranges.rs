//! CREATE TYPE AS RANGE, which makes a range type, its multirange type, and the constructor functions of both.
//!
//! Bounds are compared as values, and are stored in their binary format. So a subtype can neither sort by a locale nor
//! have a format that DDL changes.

use quorate_levels::Feature;

use super::Editor;
use crate::catalog::{
    Acl, Composition, ObjectDescriptor, Routine, RoutineParameter, SignatureType, Table, TypeDefinition, TypeKind, oids,
};
use crate::context::EvalContext as _;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{ColumnDefinition, NewRange, Parallel, ParameterMode, RoutineBody};
use crate::parse::privileges::ObjectKind;
use crate::parse::{TableName, is_byte_order};
use crate::types::{Category, Type, default_multirange_name};

impl Editor<'_> {
    /// `shape` has the identity of the range type, and no columns yet.
    pub(super) async fn create_range(&mut self, mut shape: Table, new: &NewRange) -> Result<(), Error> {
        self.require_level(Feature::UserRanges.level(), "CREATE TYPE AS RANGE")?;
        let subtype = self.range_subtype(&new.subtype)?;
        self.append_column(&mut shape, &ColumnDefinition { ty: subtype.clone(), ..new.subtype.clone() })?;
        let (schema, name) = match &new.multirange {
            Some(written) => (self.creation_schema(written.schema.as_deref())?, written.name.clone()),
            None => (shape.schema.clone(), default_multirange_name(&shape.name)),
        };
        let id = self.transaction.catalog().new_storage_id().await?;
        let mut multirange = Table { acl: shape.acl.clone(), schema, ..Table::new(id, &name) };
        let range = TypeDefinition { shape, kind: TypeKind::Range(id) };
        self.store(ObjectDescriptor::Type(range.clone()));
        self.require_unused_type_name(&multirange.schema, &name).map_err(|error| {
            error.with_hint("Choose another name for the multirange type with MULTIRANGE_TYPE_NAME.")
        })?;
        multirange.add_column(&ColumnDefinition { ty: range.value_type(), ..new.subtype.clone() })?;
        self.store(ObjectDescriptor::Type(TypeDefinition { shape: multirange.clone(), kind: TypeKind::Multirange }));

        let input = |ty: SignatureType| RoutineParameter { name: None, mode: ParameterMode::In, ty, default: None };
        let bound = input(match self.context.catalog.type_by_oid(subtype.oid()) {
            Some(provided) => SignatureType::Defined(provided.oid()),
            None => SignatureType::BuiltIn(subtype),
        });
        let flags = input(SignatureType::BuiltIn(Type::Text));
        let member = input(SignatureType::Defined(range.shape.id));
        let members = input(SignatureType::Defined(oids::row_array_type(range.shape.id)));
        for (ty, source, parameters) in [
            (&range.shape, "range_constructor2", vec![bound.clone(), bound.clone()]),
            (&range.shape, "range_constructor3", vec![bound.clone(), bound, flags]),
            (&multirange, "multirange_constructor0", Vec::new()),
            (&multirange, "multirange_constructor1", vec![member]),
            (
                &multirange,
                "multirange_constructor2",
                vec![RoutineParameter { mode: ParameterMode::Variadic, ..members }],
            ),
        ] {
            let name = TableName { schema: Some(ty.schema.name.to_string()), name: ty.name.clone(), position: None };
            let signature = (parameters, SignatureType::Defined(ty.id));
            let mut routine = Routine {
                // As in PostgreSQL, the owner of the type cannot change its constructors.
                acl: Acl::initial(ObjectKind::Function, None),
                body: RoutineBody::Text(source.to_owned()),
                is_strict: ty.id == multirange.id,
                parallel: Parallel::Safe,
                ..self.composed_routine(&name, signature, Composition::RangeConstructor, Vec::new())?
            };
            self.store_new_routine(&mut routine, false).await?;
        }
        if new.has_difference {
            self.notice_ignored("SUBTYPE_DIFF");
        }
        Ok(())
    }

    /// Resolves the type of the bounds. Errors: 42804, 42704, 42809, 0A000.
    fn range_subtype(&self, written: &ColumnDefinition) -> Result<Type, Error> {
        let (ty, domain) = self.column_type(&written.ty)?;
        let element = ty.element().unwrap_or(&ty);
        if !ty.is_storable() {
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("range subtype cannot be {ty}")));
        }
        if !ty.is_comparable() {
            let message = format!("data type {ty} has no default operator class for access method \"btree\"");
            return Err(Error::new(SqlState::UNDEFINED_OBJECT, message));
        }
        if domain.is_some() || matches!(element, Type::User(_)) || ty.is_named_by_catalog() {
            let feature = "a range over a user-defined type, a domain or an OID alias";
            return Err(Error::unsupported(feature, "Use a built-in type as the subtype."));
        }
        let sorts_by_bytes = match written.collation.as_deref() {
            Some(_) if element.category() != Category::String => {
                let message = "range collation specified but subtype does not support collation";
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None | Some("default") => {
                element.category() != Category::String || self.context.default_collation().is_none()
            }
            Some(name) => is_byte_order(name),
        };
        if !sorts_by_bytes {
            return Err(Error::unsupported("a range of strings in an ICU collation", "Add COLLATION = \"C\"."));
        }
        Ok(ty.base())
    }
}
