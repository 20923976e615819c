//! Pushdown plans and their output survive encoding, and return what the expressions themselves return.

use super::*;
use crate::context::testing::test_context;
use crate::functions::{BinaryOp, resolve_aggregate, resolve_binary, resolve_function};
use crate::logical::expression::Scope;
use crate::physical::pushdown_expr::{can_push_down, can_push_down_aggregate};
use crate::value::{Array, Interval, Numeric};

fn number(text: &str) -> Value {
    Value::Numeric(Numeric::parse(text).unwrap())
}

fn binary(op: BinaryOp, left: (Expr, Type), right: (Expr, Type)) -> Expr {
    Expr::Binary(Box::new((resolve_binary(op, &left.1, &right.1).unwrap(), left.0, right.0)))
}

fn int(value: i32) -> (Expr, Type) {
    (Expr::Constant(Value::Int32(value)), Type::Int32)
}

fn column(ordinal: usize, ty: Type) -> (Expr, Type) {
    (Expr::Column(ordinal), ty)
}

fn codec() -> RowCodec {
    RowCodec::new([Type::Int32, Type::Text, Type::Int32, Type::Numeric(None)]).with_missing(3, number("7.50"))
}

/// Rows `(n, name, n % 3 or NULL)`, the last column missing.
fn stored(count: i32) -> Vec<(Bytes, Bytes)> {
    let old = RowCodec::new([Type::Int32, Type::Text, Type::Int32]);
    let row = |n: i32| {
        let rest = if n % 5 == 0 { Value::Null } else { Value::Int32(n % 3) };
        let row = old.encode(&[Value::Int32(n), Value::text(format!("row {n}")), rest]).unwrap();
        (Bytes::from(n.to_be_bytes().to_vec()), row)
    };
    (1..=count).map(row).collect()
}

fn encode_plan(filter: &[Expr], output: OutputSpec<'_>, limit: Option<u64>) -> Bytes {
    let parts = PushdownSpec {
        join: None,
        stemmers: crate::databases::Stemmers::default(),
        codec: &codec(),
        stored_ordinals: &[0, 1, 2, 3],
        filter,
        output,
        limit,
        time_zone: None,
        ctype: Default::default(),
    };
    encode(&parts, &mut |expr| {
        let context = test_context();
        expr.eval(&Scope::of(&context), &[]).ok()
    })
    .expect("it can be pushed down")
}

#[test]
fn values_round_trip() {
    let array = Array::new(Type::Text, vec![Value::text("a"), Value::Null]);
    let values = [
        Value::Null,
        Value::Bool(true),
        Value::Int16(-3),
        Value::Int32(i32::MIN),
        Value::Int64(i64::MAX),
        Value::Float4(-0.0),
        Value::Float8(f64::NAN),
        number("1.500"),
        number("-99999999999999999999999999999999999999"),
        number("NaN"),
        number("Infinity"),
        number("-Infinity"),
        Value::text("héllo"),
        Value::Char("ab   ".into()),
        Value::bytes(vec![0, 255]),
        Value::Date(-5),
        Value::Time(7),
        Value::Timestamp(-8),
        Value::TimestampTz(9),
        Value::Interval(Interval { micros: -1, days: 2, months: -3 }),
        Value::Uuid(uuid::Uuid::from_u128(77)),
        Value::Oid(u32::MAX),
        Value::Array(array.into()),
    ];
    for value in values {
        let mut bytes = Vec::new();
        put(&value, &mut bytes).unwrap();
        let mut rest = bytes.as_slice();
        let back: Value = take(&mut rest).unwrap();
        assert_eq!((format!("{back:?}"), rest.len()), (format!("{value:?}"), 0));
    }
}

#[test]
fn errors_round_trip_with_all_fields() {
    let error = Error::division_by_zero().with_detail("d").with_hint("h").with_table("s", "t").with_column("c").at(4);
    assert_eq!(decode_error(&encode_error(&error)), error);
    assert_eq!(decode_error(b"\xff").code, crate::error::SqlState::INTERNAL_ERROR);
}

#[test]
fn session_dependent_expressions_are_not_pushed_down() {
    let is_pushed_down = |expr: &Expr| can_push_down(expr, SessionInputs::Nothing);
    let lower = resolve_function("lower", &[Type::Text]).unwrap();
    assert!(is_pushed_down(&Expr::Function(Box::new(lower), vec![Expr::Column(1)])));
    let now = resolve_function("now", &[]).unwrap();
    let now = || (Expr::Function(Box::new(now.clone()), Vec::new()), Type::TimestampTz(None));
    let before_now = |zoned: Type| binary(BinaryOp::Less, column(0, zoned), now());
    assert!(is_pushed_down(&before_now(Type::TimestampTz(None))), "now() is the same for all rows");
    assert!(!is_pushed_down(&before_now(Type::Date)), "midnight depends on the time zone");
    let random = resolve_function("random", &[]).unwrap();
    let random = (Expr::Function(Box::new(random), Vec::new()), Type::Float8);
    assert!(!is_pushed_down(&binary(BinaryOp::Less, column(0, Type::Float8), random)));
    let text = |from: Type| {
        let cast = crate::cast::resolve_cast(&from, &Type::Text, crate::cast::CastContext::Explicit).unwrap();
        Expr::Cast(Box::new((cast, Expr::Column(0))))
    };
    assert!(is_pushed_down(&text(Type::Int32)));
    assert!(!is_pushed_down(&text(Type::Date)), "it depends on DateStyle");
    assert!(!is_pushed_down(&text(Type::Float8)), "it depends on extra_float_digits");
    let call = |name: &str, ty: Type, distinct: bool| AggregateCall {
        function: resolve_aggregate(name, std::slice::from_ref(&ty)).unwrap(),
        arguments: vec![Expr::Column(0)],
        distinct,
        filter: None,
        order_by: Vec::new(),
    };
    assert!(can_push_down_aggregate(&call("sum", Type::Int32, false)));
    assert!(!can_push_down_aggregate(&call("sum", Type::Int32, true)));
    assert!(!can_push_down_aggregate(&call("sum", Type::Float8, false)), "it depends on the order of rows");
    assert!(!can_push_down_aggregate(&call("array_agg", Type::Int32, false)));
}

#[test]
fn rows_are_filtered_and_projected() {
    let even = binary(BinaryOp::Equal, (binary(BinaryOp::Modulo, column(0, Type::Int32), int(2)), Type::Int32), int(0));
    let projection = [1, 3];
    let code =
        encode_plan(std::slice::from_ref(&even), OutputSpec::Rows { projection: &projection, keyed: false }, None);
    let (output, stopped) = run_on_rows(&code, &stored(5)).unwrap();
    assert!(stopped.is_none());
    let row = |name: &str| vec![Value::Null, Value::text(name), Value::Null, number("7.50")];
    assert_eq!(rows(&output, 4, &projection, false), Ok(vec![row("row 2"), row("row 4")]));

    let code =
        encode_plan(std::slice::from_ref(&even), OutputSpec::Rows { projection: &projection, keyed: true }, Some(2));
    let mut runner = Runner::new(&code).unwrap();
    let full: Vec<bool> = stored(4).iter().map(|(key, row)| runner.push_row(key, row).unwrap()).collect();
    assert_eq!(full, [false, false, false, true], "the page ends with the second row that passes");
    let keyed = keyed_rows(&runner.finish().unwrap()).unwrap();
    assert_eq!(keyed.iter().map(|(key, _)| key.last().copied()).collect::<Vec<_>>(), [Some(2), Some(4)]);
    let again = from_keyed_rows(&keyed).unwrap();
    assert_eq!(rows(&again, 4, &projection, true), Ok(vec![row("row 2"), row("row 4")]));

    let code = encode_plan(&[even], OutputSpec::Rows { projection: &[], keyed: false }, None);
    let (output, _) = run_on_rows(&code, &stored(5)).unwrap();
    assert_eq!(rows(&output, 4, &[], false).unwrap().len(), 2, "their number alone");
}

#[test]
fn merged_partial_aggregates_equal_a_single_pass() {
    let call = |name: &str, arguments: Vec<Expr>, types: &[Type]| AggregateCall {
        function: resolve_aggregate(name, types).unwrap(),
        arguments,
        distinct: false,
        filter: None,
        order_by: Vec::new(),
    };
    let n = || vec![Expr::Column(0)];
    let calls = [
        call("count", Vec::new(), &[]),
        call("count", vec![Expr::Column(2)], &[Type::Int32]),
        call("sum", n(), &[Type::Int32]),
        call("avg", n(), &[Type::Int32]),
        call("min", vec![Expr::Column(1)], &[Type::Text]),
        call("max", vec![Expr::Column(3)], &[Type::Numeric(None)]),
    ];
    let keys = [Expr::Column(2)];
    let code = encode_plan(&[], OutputSpec::Groups { keys: &keys, calls: &calls }, None);
    let merged = |pieces: Vec<Vec<(Bytes, Bytes)>>| {
        let mut groups: Vec<(Row, Vec<Box<dyn crate::functions::Accumulator>>)> = Vec::new();
        for piece in pieces {
            let (output, _) = run_on_rows(&code, &piece).unwrap();
            for partial in super::groups(&output, 1, &calls).unwrap() {
                let ordinal = groups.iter().position(|(key, _)| *key == partial.key).unwrap_or_else(|| {
                    let states = calls.iter().map(|call| call.function.new_state()).collect();
                    groups.push((partial.key.clone(), states));
                    groups.len() - 1
                });
                for (state, saved) in groups[ordinal].1.iter_mut().zip(&partial.states) {
                    state.merge(saved).unwrap();
                }
            }
        }
        let finish = |states: Vec<Box<dyn crate::functions::Accumulator>>| {
            states.iter().map(|state| state.finish().unwrap()).collect::<Row>()
        };
        groups.into_iter().map(|(key, states)| (key, finish(states))).collect::<Vec<_>>()
    };
    let rows = stored(50);
    let together = merged(vec![rows.clone()]);
    assert_eq!(together.len(), 4, "0, 1, 2 and NULL");
    assert_eq!(merged(rows.chunks(7).map(<[_]>::to_vec).collect()), together);
    let (output, _) = run_on_rows(&code, &[]).unwrap();
    assert!(output.is_empty(), "no rows, no groups");
}

#[test]
fn many_groups_end_the_page() {
    let keys = [Expr::Column(0)];
    let code = encode_plan(&[], OutputSpec::Groups { keys: &keys, calls: &[] }, None);
    let mut runner = Runner::new(&code).unwrap();
    let rows = stored(10_000);
    let taken = rows.iter().take_while(|(key, row)| !runner.push_row(key, row).unwrap()).count();
    assert!(taken < 5000, "{taken} groups are held");
}

#[test]
fn a_failing_row_keeps_the_earlier_output() {
    let three = binary(BinaryOp::Subtract, column(0, Type::Int32), int(3));
    let inverse = binary(BinaryOp::Divide, int(6), (three, Type::Int32));
    let negative = binary(BinaryOp::Less, (inverse, Type::Int32), int(0));
    let code = encode_plan(&[negative], OutputSpec::Rows { projection: &[0], keyed: false }, None);
    let (output, stopped) = run_on_rows(&code, &stored(5)).unwrap();
    let stopped = stopped.unwrap();
    assert_eq!((stopped.at, stopped.error), (2, Error::division_by_zero()));
    assert_eq!(rows(&output, 4, &[0], false).unwrap().len(), 2);
}

/// The pushdown plan as a binary below feature level 3 sends it: without the time zone and `LC_CTYPE`.
fn as_released(code: &Bytes) -> Bytes {
    let mut rest: &[u8] = code;
    take::<PushdownPlan>(&mut rest).unwrap();
    code.slice(..code.len() - rest.len())
}

#[test]
fn a_gateway_of_an_earlier_release_gets_numbers_that_it_can_decode() {
    let thirds = (Expr::Constant(number(&format!("0.{}", "3".repeat(38)))), Type::Numeric(None));
    let keys = [binary(BinaryOp::Multiply, column(3, Type::Numeric(None)), thirds)];
    let code = encode_plan(&[], OutputSpec::Groups { keys: &keys, calls: &[] }, None);
    let key = |code: &[u8]| groups(&run_on_rows(code, &stored(1)).unwrap().0, 1, &[]).unwrap().remove(0).key.remove(0);
    assert_eq!(key(&code), number(&format!("2.4{}75", "9".repeat(36))));
    let rounded = key(&as_released(&code));
    assert_eq!((rounded.feature_level(), rounded), (1, number("2.5")));
}

#[test]
fn corrupt_bytes_are_an_error() {
    let code = as_released(&encode_plan(&[], OutputSpec::Rows { projection: &[0], keyed: false }, None));
    for length in 0..code.len() {
        assert!(Runner::new(&code[..length]).is_err(), "{length} bytes of a pushdown plan");
    }
    assert!(rows(b"\xff\xff", 4, &[0], false).is_err());
}
