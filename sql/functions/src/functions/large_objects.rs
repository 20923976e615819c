//! The signatures of the large object functions. They need a transaction, so the binder turns their calls into calls of
//! routines, and the executor has their code.

use super::registry::definition::{Definition, function};
use crate::context::EvalContext;
use crate::error::Error;
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    function("lo_close(int4) -> int4", without_transaction).volatile(),
    function("lo_creat(int4) -> oid", without_transaction).volatile(),
    function("lo_create(oid) -> oid", without_transaction).volatile(),
    function("lo_from_bytea(oid, bytea) -> oid", without_transaction).volatile(),
    function("lo_get(oid) -> bytea", without_transaction).volatile(),
    function("lo_get(oid, int8, int4) -> bytea", without_transaction).volatile(),
    function("lo_lseek(int4, int4, int4) -> int4", without_transaction).volatile(),
    function("lo_lseek64(int4, int8, int4) -> int8", without_transaction).volatile(),
    function("lo_open(oid, int4) -> int4", without_transaction).volatile(),
    function("lo_put(oid, int8, bytea) -> void", without_transaction).volatile(),
    function("lo_tell(int4) -> int4", without_transaction).volatile(),
    function("lo_tell64(int4) -> int8", without_transaction).volatile(),
    function("lo_truncate(int4, int4) -> int4", without_transaction).volatile(),
    function("lo_truncate64(int4, int8) -> int4", without_transaction).volatile(),
    function("lo_unlink(oid) -> int4", without_transaction).volatile(),
    function("loread(int4, int4) -> bytea", without_transaction).volatile(),
    function("lowrite(int4, bytea) -> int4", without_transaction).volatile(),
];

/// Whether the built-in function with this name works on large objects.
pub fn is_large_object_function(name: &str) -> bool {
    DEFINITIONS.iter().any(|it| it.signature.strip_prefix(name).is_some_and(|rest| rest.starts_with('(')))
}

/// Runs only where a function is called by its OID, as the function of an operator or an aggregate is.
fn without_transaction(_: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    Err(Error::unsupported("a large object function in this place", "Call it from a function of your own."))
}
