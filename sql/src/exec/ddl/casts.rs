//! CREATE and DROP CAST.
//!
//! The catalog keeps expressions as text, so a new cast must not change what an existing one means. That could happen
//! only if its function replaces a conversion that needs no cast, such as that of an enum to text.

use std::sync::Arc;

use quorate_levels::Feature;

use super::Editor;
use super::user_types::with_indirect_users;
use crate::cast::{CastContext, can_cast, listed_context};
use crate::catalog::{
    Address, CastDefinition, IndexKey, Object, ObjectDescriptor, Routine, SignatureType, Table, UserCast,
    permission_denied,
};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{CastScope, CastStatement, CastTypes, RoutineBody, RoutineName};
use crate::response::Notice;
use crate::types::{Category, Type};

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message.to_owned())
}

/// Whether a stored query or expression of a table may convert a value to another type.
fn may_convert(table: &Table) -> bool {
    let checks = table.checks.iter().map(|check| check.expression.as_str());
    let generated = table.columns.iter().filter_map(|column| column.generation());
    let indexes = table.indexes.iter();
    let indexes = indexes.flat_map(|it| it.keys.iter().filter_map(IndexKey::expression).chain(it.predicate.as_deref()));
    let conditions = table.triggers.iter().filter_map(|trigger| trigger.condition.as_deref());
    let mut texts = checks.chain(generated).chain(indexes).chain(conditions);
    table.view.is_some()
        || !table.policies.is_empty()
        || texts.any(|text| ["::", "CAST(", "||"].iter().any(|form| text.contains(form)))
}

impl Editor<'_> {
    pub(super) async fn cast_statement(&mut self, statement: &CastStatement) -> Result<(), Error> {
        match statement {
            CastStatement::Create { types, function, scope } => {
                self.create_cast(types, function.as_ref(), *scope).await
            }
            CastStatement::Drop { types, if_exists, cascade } => {
                let found = self.owned_cast(types);
                let is_built_in = found.as_ref().is_err_and(|it| it.code == SqlState::DEPENDENT_OBJECTS_STILL_EXIST);
                let Some(cast) = self.if_exists(*if_exists && !is_built_in, found)? else { return Ok(()) };
                self.drop_with_columns(&[cast.id], *cascade).await
            }
        }
    }

    /// The words for a cast in messages.
    fn cast_text(&self, [source, target]: &[SignatureType; 2]) -> Result<String, Error> {
        Ok(format!("cast from type {} to type {}", self.type_text(source)?, self.type_text(target)?))
    }

    /// The types of the values, unless one of the two is a domain.
    fn value_types(&self, types: &[SignatureType; 2]) -> Option<[Type; 2]> {
        match types.each_ref().map(|ty| ty.resolved(&self.context.catalog)) {
            [Some((from, None)), Some((to, None))] => Some([from, to]),
            _ => None,
        }
    }

    fn is_built_in_cast(&self, types: &[SignatureType; 2]) -> bool {
        self.value_types(types).is_some_and(|[from, to]| listed_context(&from, &to).is_some())
    }

    fn require_owner_of_either(&self, types: &[SignatureType; 2]) -> Result<(), Error> {
        let owns = |ty: &SignatureType| {
            ty.definition(&self.context.catalog).is_some_and(|found| self.rights.owns(found.object.acl()))
        };
        if self.rights.is_superuser || types.iter().any(owns) {
            return Ok(());
        }
        let (source, target) = (self.type_text(&types[0])?, self.type_text(&types[1])?);
        Err(permission_denied(format!("must be owner of type {source} or type {target}")))
    }

    /// A user-defined cast. Errors: 42704, 2BP01 for a built-in cast, and 42501 unless the user owns one of its types.
    pub(super) fn owned_cast(&self, written: &CastTypes) -> Result<Arc<UserCast>, Error> {
        let types = [self.signature_type(&written[0])?, self.signature_type(&written[1])?];
        let text = self.cast_text(&types)?;
        match self.context.catalog.cast(types[0].oid(), types[1].oid()) {
            Some(cast) => self.require_owner_of_either(&types).map(|()| cast.clone()),
            None if self.is_built_in_cast(&types) => {
                let message = format!("cannot drop {text} because it is required by the database system");
                Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message))
            }
            None => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("{text} does not exist"))),
        }
    }

    pub(super) fn edit_cast(&mut self, cast: &UserCast, change: impl FnOnce(&mut UserCast)) {
        let mut new = cast.clone();
        change(&mut new);
        self.store(ObjectDescriptor::Cast(new));
    }

    async fn create_cast(
        &mut self,
        written: &CastTypes,
        function: Option<&RoutineName>,
        scope: CastScope,
    ) -> Result<(), Error> {
        let types = [self.usable_type(&written[0])?, self.usable_type(&written[1])?];
        for (ty, side) in types.iter().zip(["source", "target"]) {
            let resolved = ty.resolved(&self.context.catalog);
            let Some((_, domain)) =
                resolved.filter(|it| !matches!(it.0.category(), Category::Pseudo | Category::Unknown))
            else {
                let message = format!("{side} data type {} is a pseudo-type", self.type_text(ty)?);
                return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
            };
            if domain.is_some() {
                let message = format!("cast will be ignored because the {side} data type is a domain");
                self.notices.push(Notice { severity: "WARNING", code: "42809", message: message.into(), hint: None });
            }
        }
        self.require_owner_of_either(&types)?;
        let function = function.map(|name| self.cast_function(name, &types)).transpose()?;
        if types[0].oid() == types[1].oid() {
            return Err(invalid("source data type and target data type are the same"));
        }
        if self.context.catalog.cast(types[0].oid(), types[1].oid()).is_some() || self.is_built_in_cast(&types) {
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, format!("{} already exists", self.cast_text(&types)?)));
        }
        self.require_level(Feature::UserCasts.level(), "CREATE CAST")?;
        let values = self.value_types(&types).filter(|_| function.is_some());
        if values.is_some_and(|[from, to]| can_cast(&from, &to, CastContext::Explicit)) {
            self.replace_conversion(&types)?;
        }
        let (id, [source, target]) = (self.transaction.catalog().new_storage_id().await?, types);
        let definition = CastDefinition { source, target, function: function.map(|routine| routine.id), scope };
        let (acl, comments) = Default::default();
        self.store(ObjectDescriptor::Cast(UserCast { id, acl, comments, definition }));
        Ok(())
    }

    /// Finds the function of a new cast, and checks its signature.
    fn cast_function(&self, name: &RoutineName, [source, target]: &[SignatureType; 2]) -> Result<Arc<Routine>, Error> {
        let routine =
            self.find_routine(name).map_err(|error| match crate::functions::is_function(&name.name.name) {
                true => {
                    error.with_hint("A cast needs a user-defined function. Write one that calls the built-in function.")
                }
                false => error,
            })?;
        let fits = |given: &SignatureType, wanted: &SignatureType| {
            let [given, wanted] = [given, wanted].map(|ty| ty.resolved(&self.context.catalog).map(|(ty, _)| ty));
            let is_text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_));
            given.zip(wanted).is_some_and(|(a, b)| a.same_base(&b) || (is_text(&a) && is_text(&b)))
        };
        let inputs = Vec::from_iter(routine.inputs().map(|parameter| &parameter.ty));
        let differs = |at: usize, ty: Type| inputs.get(at).is_some_and(|given| given.oid() != ty.oid());
        Err(invalid(if !(1..=3).contains(&inputs.len()) {
            "cast function must take one to three arguments"
        } else if !fits(source, inputs[0]) && inputs[0].polymorphic().is_none() {
            "argument of cast function must match or be binary-coercible from source data type"
        } else if differs(1, Type::Int32) {
            "second argument of cast function must be type integer"
        } else if differs(2, Type::Bool) {
            "third argument of cast function must be type boolean"
        } else if !fits(&routine.result, target) {
            "return data type of cast function must match or be binary-coercible to target data type"
        } else if routine.aggregate().is_some() {
            "cast function must be a normal function"
        } else if routine.returns_set {
            "cast function must not return a set"
        } else {
            return Ok(routine);
        }))
    }

    /// Makes statements that convert between two types plan again. Fails with 0A000 if stored text may do so.
    fn replace_conversion(&mut self, types: &[SignatureType; 2]) -> Result<(), Error> {
        let catalog = self.catalog();
        let objects = types.iter().filter_map(|ty| Some(ty.definition(&catalog)?.object));
        let ids = Vec::from_iter(objects.filter(|object| object.shape().is_some()).map(Object::id));
        if ids.is_empty() {
            let feature = "a cast function that replaces the conversion between two built-in types";
            return Err(Error::unsupported(feature, "Write WITH INOUT, or call the function."));
        }
        let users = with_indirect_users(&catalog, ids.iter().copied());
        let readers = users.iter().flat_map(|id| catalog.dependent_objects(*id));
        let user = users.iter().filter_map(|id| catalog.object(*id)).chain(readers).find(|object| match object {
            Object::Routine(routine) => !matches!(routine.body, RoutineBody::Text(_)),
            other => other.shape().is_some_and(may_convert),
        });
        if let Some(user) = user {
            let user = self.describe(Address::whole(user.id()));
            let feature = format!("a cast function that could change the meaning of {user}");
            return Err(Error::unsupported(
                feature,
                "Create the cast before the views and expressions that use its types.",
            ));
        }
        ids.into_iter().try_for_each(|id| {
            self.edit(id, |_| {})?;
            self.invalidate_dependents(id)
        })
    }
}
