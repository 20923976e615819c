//! PostgreSQL's rules for polymorphic parameters.
//!
//! All arguments of the `anyelement` family must agree on one type exactly. Those of the `anycompatible` family are
//! cast to their common type.

use super::signature::{Declared, Pseudo};
use crate::functions::cast::{common_type, is_implicit};
use crate::types::{Extended, Type};

/// The types that the pseudo-types of one call stand for.
#[derive(Default)]
pub struct Bindings {
    element: Option<Type>,
    range: Option<Type>,
    multirange: Option<Type>,
    compatible: Option<Type>,
    compatible_range: Option<Type>,
}

/// The element type of an array or vector.
fn element_of(ty: &Type) -> Option<Type> {
    ty.element().cloned().or_else(|| ty.extended().and_then(Extended::vector_element))
}

/// Binds `slot`, or checks that it is bound to this type already.
fn unify(slot: &mut Option<Type>, ty: Type) -> Option<()> {
    slot.get_or_insert_with(|| ty.base()).same_base(&ty).then_some(())
}

impl Bindings {
    /// `None` if the arguments cannot be passed to these parameters without an explicit cast.
    pub fn of<'a>(pairs: impl Iterator<Item = (&'a Declared, &'a Type)>) -> Option<Bindings> {
        let (mut bindings, mut compatible) = (Bindings::default(), Vec::new());
        let (mut needs_scalar, mut needs_enum, mut needs_compatible_array) = (false, false, false);
        for (parameter, argument) in pairs {
            let pseudo = match parameter {
                Declared::Exact(ty) if *argument == Type::Unknown || is_implicit(argument, ty) => continue,
                Declared::Exact(_) => return None,
                Declared::Pseudo(pseudo) => *pseudo,
            };
            needs_scalar |= matches!(pseudo, Pseudo::NonArray | Pseudo::Array);
            needs_enum |= pseudo == Pseudo::Enum;
            needs_compatible_array |= matches!(pseudo, Pseudo::CompatibleArray | Pseudo::CompatibleNonArray);
            match pseudo {
                Pseudo::Compatible | Pseudo::CompatibleNonArray => compatible.push(argument.clone()),
                Pseudo::CompatibleArray if *argument == Type::Unknown => compatible.push(Type::Unknown),
                Pseudo::CompatibleArray => compatible.push(element_of(argument)?),
                _ if *argument == Type::Unknown => {}
                Pseudo::Any => {}
                Pseudo::CompatibleRange => {
                    compatible.push(argument.range_subtype()?);
                    unify(&mut bindings.compatible_range, argument.clone())?;
                }
                Pseudo::Record => argument.is_record().then_some(())?,
                Pseudo::Element | Pseudo::NonArray | Pseudo::Enum => unify(&mut bindings.element, argument.clone())?,
                Pseudo::Array => unify(&mut bindings.element, element_of(argument)?)?,
                Pseudo::Range | Pseudo::Multirange => {
                    let range = if pseudo == Pseudo::Range { argument.clone() } else { argument.member_range()? };
                    if pseudo == Pseudo::Multirange {
                        bindings.multirange = Some(argument.clone());
                    }
                    unify(&mut bindings.element, range.range_subtype()?)?;
                    unify(&mut bindings.range, range)?;
                }
            }
        }
        if !compatible.is_empty() {
            bindings.compatible = Some(common_type("function", &compatible).ok()?.base());
        }
        if let Some(range) = &bindings.compatible_range {
            unify(&mut bindings.compatible, range.range_subtype()?)?;
        }
        let is_array = |ty: &Option<Type>| ty.as_ref().is_some_and(|ty| ty.element().is_some());
        let is_enum = bindings.element.as_ref().is_some_and(|ty| ty.enum_labels().is_some());
        let is_misfit = (needs_scalar && is_array(&bindings.element))
            || (needs_compatible_array && is_array(&bindings.compatible))
            || (needs_enum && !is_enum);
        (!is_misfit).then_some(bindings)
    }

    /// The type of a result; `None` if all arguments that determine it are untyped literals.
    pub fn resolve(&self, declared: &Declared) -> Option<Type> {
        match declared {
            Declared::Exact(ty) => Some(ty.clone()),
            Declared::Pseudo(Pseudo::Any) => Some(Type::Text),
            Declared::Pseudo(Pseudo::Record) => Some(Type::RECORD),
            Declared::Pseudo(Pseudo::Element | Pseudo::NonArray | Pseudo::Enum) => self.element.clone(),
            Declared::Pseudo(Pseudo::Array) => self.element.clone().map(Type::array),
            Declared::Pseudo(Pseudo::Range) => self.range.clone(),
            Declared::Pseudo(Pseudo::Multirange) => {
                self.multirange.clone().or_else(|| self.range.as_ref()?.multirange())
            }
            Declared::Pseudo(Pseudo::Compatible | Pseudo::CompatibleNonArray) => self.compatible.clone(),
            Declared::Pseudo(Pseudo::CompatibleRange) => self.compatible_range.clone(),
            Declared::Pseudo(Pseudo::CompatibleArray) => self.compatible.clone().map(Type::array),
        }
    }

    /// The type to which an argument is cast.
    pub fn argument_type(&self, declared: &Declared, given: &Type) -> Option<Type> {
        match declared {
            Declared::Pseudo(Pseudo::Any | Pseudo::Record) if *given != Type::Unknown => Some(given.clone()),
            _ => self.resolve(declared),
        }
    }
}
