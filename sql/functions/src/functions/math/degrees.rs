//! Trigonometry in degrees.
//!
//! Arguments are reduced to the first quadrant, and results are scaled by a known value of the same function. That
//! makes them exact at multiples of 30 and 45 degrees, as they are in PostgreSQL.

use super::{Context, Result, float, inverse, trigonometric};
use crate::value::Value;

fn radians(degrees: f64) -> f64 {
    degrees * (std::f64::consts::PI / 180.0)
}

/// The sine and cosine of an angle from 0 to 90 degrees.
fn first_quadrant(angle: f64) -> (f64, f64) {
    let sine = |x: f64| radians(x).sin() / radians(30.0).sin() / 2.0;
    let cosine = |x: f64| 1.0 - (1.0 - radians(x).cos()) / (1.0 - radians(60.0).cos()) / 2.0;
    (
        if angle <= 30.0 { sine(angle) } else { cosine(90.0 - angle) },
        if angle <= 60.0 { cosine(angle) } else { sine(90.0 - angle) },
    )
}

fn sine_and_cosine(angle: f64) -> (f64, f64) {
    let turn = angle.abs() % 360.0;
    let half = if turn > 180.0 { 360.0 - turn } else { turn };
    let (sine, cosine) = first_quadrant(if half > 90.0 { 180.0 - half } else { half });
    let is_below_axis = (angle % 360.0 < 0.0) != (turn > 180.0);
    (if is_below_axis { -sine } else { sine }, if half > 90.0 { -cosine } else { cosine })
}

pub(in crate::functions) fn sin(_: Context<'_>, arguments: &[Value]) -> Result {
    trigonometric(arguments, |angle| sine_and_cosine(angle).0)
}

pub(in crate::functions) fn cos(_: Context<'_>, arguments: &[Value]) -> Result {
    trigonometric(arguments, |angle| sine_and_cosine(angle).1)
}

pub(in crate::functions) fn tan(_: Context<'_>, arguments: &[Value]) -> Result {
    trigonometric(arguments, |angle| {
        let ((sine, cosine), (sine_45, cosine_45)) = (sine_and_cosine(angle), first_quadrant(45.0));
        // Adding zero turns -0 into 0.
        sine / cosine / (sine_45 / cosine_45) + 0.0
    })
}

pub(in crate::functions) fn cot(_: Context<'_>, arguments: &[Value]) -> Result {
    trigonometric(arguments, |angle| {
        let ((sine, cosine), (sine_45, cosine_45)) = (sine_and_cosine(angle), first_quadrant(45.0));
        cosine / sine / (cosine_45 / sine_45) + 0.0
    })
}

/// The arcsine and arccosine of a number from 0 to 1.
fn arcs(x: f64) -> (f64, f64) {
    if x <= 0.5 {
        let arcsine = x.asin() / 0.5f64.asin() * 30.0;
        (arcsine, 90.0 - arcsine)
    } else {
        let arccosine = x.acos() / 0.5f64.acos() * 60.0;
        (90.0 - arccosine, arccosine)
    }
}

pub(in crate::functions) fn asin(_: Context<'_>, arguments: &[Value]) -> Result {
    inverse(arguments, |x| if x >= 0.0 { arcs(x).0 } else { -arcs(-x).0 })
}

pub(in crate::functions) fn acos(_: Context<'_>, arguments: &[Value]) -> Result {
    inverse(arguments, |x| if x >= 0.0 { arcs(x).1 } else { 90.0 + arcs(-x).0 })
}

pub(in crate::functions) fn atan(_: Context<'_>, arguments: &[Value]) -> Result {
    Ok(Value::Float8(float(&arguments[0])?.atan() / 1f64.atan() * 45.0))
}

pub(in crate::functions) fn atan2(_: Context<'_>, arguments: &[Value]) -> Result {
    Ok(Value::Float8(float(&arguments[0])?.atan2(float(&arguments[1])?) / 1f64.atan() * 45.0))
}
