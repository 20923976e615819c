//! `numeric`: arithmetic against PostgreSQL's results and `bigdecimal`, its encodings, and the results of level 2.

use std::cmp::Ordering;

use bigdecimal::{BigDecimal, RoundingMode};
use quorate_sql_types::corrections::Semantics;
use quorate_sql_types::error::{Error, SqlState};
use quorate_sql_types::key;
use quorate_sql_types::row::write_value;
use quorate_sql_types::types::Type;
use quorate_sql_types::value::{Numeric, Value};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::check_encodings;

fn n(text: &str) -> Numeric {
    Numeric::parse(text).expect("a number")
}

#[test]
fn text_round_trips() {
    for text in
        ["0", "0.00", "-1.50", "123456789012345678901234567890.12345678", "NaN", "Infinity", "-Infinity", "0.000001"]
    {
        assert_eq!(n(text).to_string(), text);
    }
    for (input, output) in
        [(" 1e3 ", "1000"), ("1.5e-3", "0.0015"), (".5", "0.5"), ("5.", "5"), ("-0", "0"), ("-inf", "-Infinity")]
    {
        assert_eq!(n(input).to_string(), output);
    }
    for bad in ["", ".", "1e", "x", "1.2.3", "--1", "1 2", "- 1", "-NaN", "1_000", "0x1"] {
        assert_eq!(Numeric::parse(bad).map_err(|e| e.code), Err(SqlState::INVALID_TEXT_REPRESENTATION), "{bad}");
    }
}

#[test]
fn level_2_ends_at_38_digits() {
    Semantics::of_level(2).apply(|| {
        let nines = "9".repeat(38);
        assert_eq!(n(&nines).to_string(), nines);
        for too_much in [
            "1".repeat(39),
            "1e38".to_owned(),
            "1e400000000".to_owned(),
            "1e99999999999".to_owned(),
            "1e-256".to_owned(),
        ] {
            let code = Numeric::parse(&too_much).map_err(|e| e.code);
            assert_eq!(code, Err(SqlState::NUMERIC_VALUE_OUT_OF_RANGE), "{too_much}");
        }
        assert!(n(&nines).add(&Numeric::ONE).is_err());
        assert!(n(&nines).neg().sub(&Numeric::ONE).is_err());
        assert!(n("1e20").mul(&n("1e20")).is_err());
        // Zeros at the end of a fraction are given up rather than the result.
        assert_eq!(
            n("12345678901234567890.00000000000000000000").to_string(),
            "12345678901234567890.000000000000000000"
        );
        assert_eq!(
            n("1.0000000000000000000").mul(&n("2.0000000000000000000")).map(|v| v.to_string()).as_deref(),
            Ok("2.0000000000000000000000000000000000000")
        );
        assert!(Numeric::from_f64(1e60).is_err());
    });
}

#[test]
fn level_2_rounds_products_to_38_digits() {
    let product = |a: &str, b: &str| Semantics::of_level(2).apply(|| n(a).mul(&n(b))).map(|v| v.to_string());
    let third = "0.33333333333333333333";
    assert_eq!(product(third, "0.66666666666666666667"), Ok("0.22222222222222222222111111111111111111".to_owned()));
    assert_eq!(
        product("-1234.5678901234567890", "1234567.8901234567890123"),
        Ok("-1524157875.3238836750342371837987090395".to_owned())
    );
    assert_eq!(product("99999999999999999999.5", third), Ok("33333333333333333332.833333333333333333".to_owned()));
    assert!(product("99999999999999999999", "99999999999999999999.5").is_err(), "whole digits are never given up");
}

#[test]
fn quotients_have_postgres_scale() {
    let div = |a: &str, b: &str| n(a).div(&n(b)).map(|v| v.to_string());
    for (a, b, quotient) in [
        ("1", "3", "0.33333333333333333333"),
        ("2", "3", "0.66666666666666666667"),
        ("10", "2", "5.0000000000000000"),
        ("1", "7000", "0.00014285714285714286"),
        ("100000", "3", "33333.333333333333"),
        ("-1", "3", "-0.33333333333333333333"),
        ("1.50", "0.5", "3.0000000000000000"),
        ("123456789012345678901234567890", "7", "17636684144620811271604938270"),
    ] {
        assert_eq!(div(a, b).as_deref(), Ok(quotient), "{a} / {b}");
    }
    assert_eq!(div("1", "0.0").map_err(|e| e.code), Err(SqlState::DIVISION_BY_ZERO));
}

#[test]
fn rounding_goes_away_from_zero() {
    let round = |text: &str, scale| n(text).round(scale).map(|v| v.to_string());
    assert_eq!(round("2.5", 0).as_deref(), Ok("3"));
    assert_eq!(round("-2.5", 0).as_deref(), Ok("-3"));
    assert_eq!(round("2.45", 1).as_deref(), Ok("2.5"));
    assert_eq!(round("1250", -2).as_deref(), Ok("1300"));
    assert_eq!(round("49", -2).as_deref(), Ok("0"));
    assert_eq!(round("1.5", 3).as_deref(), Ok("1.500"));
    assert_eq!(n("-2.5").ceil().map(|v| v.to_string()).as_deref(), Ok("-2"));
    assert_eq!(n("-2.5").floor().map(|v| v.to_string()).as_deref(), Ok("-3"));
    assert_eq!(n("2.9").trunc(0).map(|v| v.to_string()).as_deref(), Ok("2"));
}

#[test]
fn a_declared_precision_is_enforced() {
    let coerce = |text: &str, p, s| n(text).coerce(p, s).map(|v| v.to_string()).map_err(|e| e.detail.clone());
    assert_eq!(coerce("123.456", 5, 2).as_deref(), Ok("123.46"));
    assert_eq!(coerce("999.994", 5, 2).as_deref(), Ok("999.99"));
    let detail = "A field with precision 5, scale 2 must round to an absolute value less than 10^3.";
    assert_eq!(coerce("999.995", 5, 2), Err(Some(detail.to_owned())));
    assert_eq!(coerce("12345", 3, -2).as_deref(), Ok("12300"));
    assert_eq!(coerce("0.00123", 3, 5).as_deref(), Ok("0.00123"));
    assert!(coerce("0.0123", 3, 5).is_err());
    assert!(coerce("1", 2, 2).is_err());
    assert_eq!(coerce("NaN", 5, 2).as_deref(), Ok("NaN"));
}

#[test]
fn sort_order_matches_postgres() {
    let sorted = ["-Infinity", "-1e37", "-1.5", "-0.0001", "0.00", "1e-200", "0.5", "2", "1e37", "Infinity", "NaN"];
    for (i, a) in sorted.iter().enumerate() {
        for (j, b) in sorted.iter().enumerate() {
            assert_eq!(n(a).cmp(&n(b)), i.cmp(&j), "{a} against {b}");
        }
    }
}

#[test]
fn floats_convert_with_the_precision_of_postgres() {
    assert_eq!(Numeric::from_f64(0.1).map(|v| v.to_string()).as_deref(), Ok("0.1"));
    assert_eq!(Numeric::from_f64(1.0 / 3.0).map(|v| v.to_string()).as_deref(), Ok("0.333333333333333"));
    assert_eq!(Numeric::from_f32(1.0 / 3.0).map(|v| v.to_string()).as_deref(), Ok("0.333333"));
    assert_eq!(Numeric::from_f64(1e20).map(|v| v.to_string()).as_deref(), Ok("100000000000000000000"));
    assert_eq!(Numeric::from_f64(1e60), Ok(n("1e60")));
    assert_eq!(n("0.1").to_f64(), 0.1);
    assert_eq!(n("12345678901234567890.123").to_f64(), 12345678901234567890.123);
    assert_eq!(n("2.5").to_i64(), Some(3));
    assert_eq!(n("9223372036854775807.5").to_i64(), None);
}

/// A finite number of either form. Zeros, equal values of different scales and the inline limits are common.
fn random_number(rng: &mut StdRng) -> Numeric {
    let length = [0, 1, 2, rng.random_range(1..40), rng.random_range(36..41), rng.random_range(1..200)];
    let alphabet = [&b"0123456789"[..], b"09", b"9", b"1"][rng.random_range(0..4)];
    let digits: String = (0..length[rng.random_range(0..6)])
        .map(|_| char::from(alphabet[rng.random_range(0..alphabet.len())]))
        .collect();
    let zeros = "0".repeat([0, 0, 1, 40, 300][rng.random_range(0..5)]);
    let exponent = [0, 1, 36, 38, -38, -250, rng.random_range(-400..400)][rng.random_range(0..7)];
    n(&format!("{}0.{digits}{zeros}e{exponent}", if rng.random() { "-" } else { "" }))
}

fn exact(number: &Numeric) -> BigDecimal {
    number.to_string().parse().unwrap()
}

#[test]
fn comparison_and_arithmetic_agree_with_bigdecimal() {
    let mut rng = StdRng::seed_from_u64(44);
    for _ in 0..3000 {
        let (a, b) = (random_number(&mut rng), random_number(&mut rng));
        let (x, y) = (exact(&a), exact(&b));
        let check = |name: &str, found: Result<Numeric, Error>, value: BigDecimal, scale: u16| {
            let found = found.unwrap();
            assert_eq!((exact(&found), found.scale()), (value, scale), "{name} of {a} and {b}");
            assert_eq!(found.feature_level(), n(&found.to_string()).feature_level(), "{name} of {a} and {b}");
        };
        assert_eq!(a.cmp(&b), x.cmp(&y), "{a} and {b}");
        check("ceil", a.ceil(), x.with_scale_round(0, RoundingMode::Ceiling), 0);
        check("floor", a.floor(), x.with_scale_round(0, RoundingMode::Floor), 0);
        let scale = rng.random_range(-45..=i32::from(a.scale()) + 45);
        let shown = scale.max(0) as u16;
        check("round", a.round(scale), x.with_scale_round(scale.into(), RoundingMode::HalfUp), shown);
        check("trunc", a.trunc(scale), x.with_scale_round(scale.into(), RoundingMode::Down), shown);
        check("sum", a.add(&b), &x + &y, a.scale().max(b.scale()));
        check("difference", a.sub(&b), &x - &y, a.scale().max(b.scale()));
        check("product", a.mul(&b), &x * &y, a.scale() + b.scale());
        if b.is_zero() {
            assert_eq!(a.div(&b).map_err(|error| error.code), Err(SqlState::DIVISION_BY_ZERO));
            assert_eq!(a.rem(&b).map_err(|error| error.code), Err(SqlState::DIVISION_BY_ZERO));
        } else {
            check("remainder", a.rem(&b), &x % &y, a.scale().max(b.scale()));
            let quotient = a.div(&b).unwrap();
            let half_unit = BigDecimal::new(5.into(), i64::from(quotient.scale()) + 1);
            assert!((exact(&quotient) * &y - &x).abs() <= half_unit * y.abs(), "{a} / {b}");
        }
    }
}

#[test]
fn numeric_range_matches_postgres() {
    let overflows = |result: Result<Numeric, Error>| result.unwrap_err().code == SqlState::NUMERIC_VALUE_OUT_OF_RANGE;
    assert_eq!(n("9e131071").to_string().len(), 131_072);
    assert_eq!(n("1e-16383").to_string().len(), 16_385);
    assert_eq!(n("0e1000000000").to_string(), "0");
    for text in ["1e131072", "1e-16384", "0e-16384", "1e1000000000", "1e-1000000000", &"1".repeat(1 << 20)] {
        assert!(overflows(Numeric::parse(text)));
    }
    assert!(overflows(n("9e131071").add(&n("1e131071"))));
    assert!(overflows(n("1e131071").div(&n("1e-16383"))));
    assert!(overflows(n("5e131071").round(-131_072)));
    assert!(overflows(n("10").power(&n("131072"))));
    assert!(overflows(n("1.5").power(&n("1e131071"))));
    assert!(overflows(n("6000").exp()));
    assert_eq!(n("1e-16383").mul(&n("0.5")), Ok(n("1e-16383")));
    assert_eq!(n("5e131071").round(i32::MIN), Ok(Numeric::ZERO));
    assert_eq!(Numeric::ONE.round(i32::MAX).unwrap().scale(), 16_383);
}

#[test]
fn every_encoding_holds_every_number() {
    let edges =
        ["NaN", "inf", "-inf", "1e32765", "1e32766", "1e32767", "-1e32765", "-1e32766", "-9e131071", "1e-16383"];
    let mut generate = |rng: &mut StdRng| match edges.get(rng.random_range(0..8 * edges.len())) {
        Some(edge) => Value::Numeric(n(edge)),
        None => Value::Numeric(random_number(rng)),
    };
    check_encodings(&Type::Numeric(None), &mut generate);
    let declared = |rng: &mut StdRng| Value::Numeric(random_number(rng).coerce(1000, 300).unwrap());
    check_encodings(&Type::Numeric(Some((1000, 300))), declared);
}

#[test]
fn numbers_of_earlier_levels_keep_their_bytes() {
    let encoded = |text: &str| {
        let (value, mut key, mut row) = (Value::Numeric(n(text)), Vec::new(), Vec::new());
        key::encode_value(&value, &mut key).unwrap();
        write_value(&Type::Numeric(None), &value, &mut row).unwrap();
        let message = postcard::to_vec(&value).unwrap();
        (value.feature_level(), [key, row, message].map(hex::encode))
    };
    assert_eq!(encoded("12.50"), (1, ["010480020d3300", "02e204", "07c41302"].map(String::from)));
    assert_eq!(encoded("-1e-255"), (1, ["010280fdf4ff", "ffff", "0701ff"].map(String::from)));
    let (level, [key, ..]) = encoded(&format!("12.5{}", "0".repeat(50)));
    assert_eq!((level, key.as_str()), (3, "010480020d3300"), "equal values have one key, and so one slot");
    assert_eq!(size_of::<Result<Value, Error>>(), 24);
}

#[test]
fn level_2_orders_zeros_of_distant_scales_as_its_release_did() {
    let (zero, long) = (Numeric::ZERO, n("0e-40"));
    Semantics::of_level(2).apply(|| {
        assert_eq!((long.cmp(&zero), zero.cmp(&long)), (Ordering::Greater, Ordering::Less));
        assert_eq!(long.cmp(&n("0.00")), Ordering::Equal);
        assert_eq!(long.ceil(), Ok(Numeric::ONE));
    });
}

/// Each line has an operation, its two operands, and the result or SQLSTATE that the release of level 2 gave.
#[test]
fn level_2_computes_as_its_release_did() {
    for line in include_str!("numeric_level_2.txt").lines() {
        let [operation, a, b, expected] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (x, y) = (n(a), n(b));
        let found = Semantics::of_level(2).apply(|| match operation {
            "sqrt" => x.sqrt(),
            "exp" => x.exp(),
            "ln" => x.ln(),
            "log" => y.log(&x),
            "power" => x.power(&y),
            "round" => x.round(b.parse().unwrap()),
            "+" => x.add(&y),
            "*" => x.mul(&y),
            _ => x.div(&y),
        });
        let found = found.map_or_else(|error| error.code.as_str().to_owned(), |number| number.to_string());
        assert_eq!(found, expected, "{line}");
    }
}
