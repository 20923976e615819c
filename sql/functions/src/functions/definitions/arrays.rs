//! Declarations of the functions and operators on arrays.

use crate::functions::arrays::{self, search};
use crate::functions::registry::definition::{Definition, collecting, function, operator, typed};

pub(super) const LEVEL_2: &[Definition] = &[
    function("array_to_string(anyarray, text) -> text", arrays::array_to_string).stable(),
    function("array_to_string(anyarray, text, text) -> text", arrays::array_to_string).stable().non_strict(),
    function("array_length(anyarray, int4) -> int4", arrays::array_length),
    function("cardinality(anyarray) -> int4", arrays::cardinality),
    function("array_ndims(anyarray) -> int4", arrays::array_ndims),
    function("array_dims(anyarray) -> text", arrays::array_dims),
    function("array_upper(anyarray, int4) -> int4", arrays::array_upper),
    function("array_lower(anyarray, int4) -> int4", arrays::array_lower),
    function("array_append(anycompatiblearray, anycompatible) -> anycompatiblearray", |_, a| {
        arrays::append(&a[0], &a[1])
    })
    .non_strict(),
    function("array_prepend(anycompatible, anycompatiblearray) -> anycompatiblearray", |_, a| {
        arrays::prepend(&a[0], &a[1])
    })
    .non_strict(),
    function("array_cat(anycompatiblearray, anycompatiblearray) -> anycompatiblearray", |_, a| {
        arrays::concat(&a[0], &a[1])
    })
    .non_strict(),
    function("array_remove(anycompatiblearray, anycompatible) -> anycompatiblearray", search::remove).non_strict(),
    function("array_replace(anycompatiblearray, anycompatible, anycompatible) -> anycompatiblearray", search::replace)
        .non_strict(),
    function("array_position(anycompatiblearray, anycompatible) -> int4", search::position).non_strict(),
    function("array_positions(anycompatiblearray, anycompatible) -> int4[]", search::positions).non_strict(),
    operator("||(anycompatiblearray, anycompatiblearray) -> anycompatiblearray", |_, a, b| arrays::concat(a, b)),
    operator("||(anycompatiblearray, anycompatible) -> anycompatiblearray", |_, a, b| arrays::append(a, b)),
    operator("||(anycompatible, anycompatiblearray) -> anycompatiblearray", |_, a, b| arrays::prepend(a, b)),
];

pub(super) const LEVEL_3: &[Definition] = &[
    function(
        "generate_subscripts(anyarray, dim int4, reverse bool = false) -> setof int4",
        arrays::generate_subscripts,
    ),
    function("array_position(anycompatiblearray, anycompatible, int4) -> int4", search::position).non_strict(),
    function("trim_array(anyarray, int4) -> anyarray", arrays::trim),
    function("width_bucket(anycompatible, anycompatiblearray) -> int4", search::width_bucket),
    typed("array_fill(anyelement, int4[]) -> anyarray", arrays::fill).non_strict(),
    typed("array_fill(anyelement, int4[], int4[]) -> anyarray", arrays::fill).non_strict(),
    collecting("array_agg(anyarray) -> anyarray", arrays::accumulate),
    operator("@>(anyarray, anyarray) -> bool", |_, a, b| search::contains(a, b)),
    operator("<@(anyarray, anyarray) -> bool", |_, a, b| search::contains(b, a)),
    operator("&&(anyarray, anyarray) -> bool", |_, a, b| search::overlaps(a, b)),
    function("arraycontains(anyarray, anyarray) -> bool", |_, a| search::contains(&a[0], &a[1])),
    function("arraycontained(anyarray, anyarray) -> bool", |_, a| search::contains(&a[1], &a[0])),
    function("arrayoverlap(anyarray, anyarray) -> bool", |_, a| search::overlaps(&a[0], &a[1])),
];

pub(super) const LEVEL_4: &[Definition] = &[
    function("array_reverse(anyarray) -> anyarray", arrays::order::reverse),
    function("array_sort(anyarray) -> anyarray", arrays::order::sort),
    function("array_sort(array anyarray, descending bool) -> anyarray", arrays::order::sort),
    function("array_sort(array anyarray, descending bool, nulls_first bool) -> anyarray", arrays::order::sort),
    function("array_shuffle(anyarray) -> anyarray", arrays::order::shuffle).volatile(),
    function("array_sample(anyarray, int4) -> anyarray", arrays::order::sample).volatile(),
];
