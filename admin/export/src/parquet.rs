//! Parquet files with scalar and list columns. Types that Parquet has are written as those, all others as their text.
//!
//! Infinite dates and times are the extreme numbers of their columns, as other tools write them.

mod lists;
mod reading;
mod writing;

pub(crate) use reading::read;
pub(crate) use writing::write;

/// From 1970, where Parquet counts from, to 2000, where PostgreSQL does.
const DAYS_TO_2000: i32 = 10_957;
const MICROS_PER_DAY: i64 = 86_400_000_000;
