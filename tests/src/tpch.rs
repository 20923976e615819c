//! The rows of TPC-H, the same at every call, for its test and the benchmarks. Tables and queries are in `tests/tpch`.

use std::fmt::{Display, Write as _};
use std::io;

use bytes::Bytes;
use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};

/// The scale for which the queries are written.
pub const SCALE: f64 = 0.1;
/// Bytes of one message of COPY.
const CHUNK: usize = 1 << 20;
/// All tables.
pub const TABLES: [&str; 8] = ["region", "nation", "supplier", "customer", "part", "partsupp", "orders", "lineitem"];

/// Converts rows from the generator's form, `a|b|`, to lines of COPY.
fn write_lines(rows: impl Iterator<Item = impl Display>, out: &mut dyn io::Write) -> io::Result<()> {
    let mut line = String::new();
    for row in rows {
        line.clear();
        write!(line, "{row}").expect("a string takes any text");
        assert_eq!(line.pop(), Some('|'), "a row ends with a delimiter");
        line.push('\n');
        out.write_all(line.as_bytes())?;
    }
    Ok(())
}

/// Streams the rows of a table in the text format of COPY, with the delimiter `|`.
///
/// # Errors
/// When `out` fails.
///
/// # Panics
/// When the table is none of [`TABLES`].
pub fn write_rows(table: &str, scale: f64, out: &mut dyn io::Write) -> io::Result<()> {
    match table {
        "region" => write_lines(RegionGenerator::new(scale, 1, 1).iter(), out),
        "nation" => write_lines(NationGenerator::new(scale, 1, 1).iter(), out),
        "supplier" => write_lines(SupplierGenerator::new(scale, 1, 1).iter(), out),
        "customer" => write_lines(CustomerGenerator::new(scale, 1, 1).iter(), out),
        "part" => write_lines(PartGenerator::new(scale, 1, 1).iter(), out),
        "partsupp" => write_lines(PartSuppGenerator::new(scale, 1, 1).iter(), out),
        "orders" => write_lines(OrderGenerator::new(scale, 1, 1).iter(), out),
        "lineitem" => write_lines(LineItemGenerator::new(scale, 1, 1).iter(), out),
        _ => panic!("TPC-H has no table {table}"),
    }
}

/// The rows of a table at [`SCALE`] as messages of COPY, with the delimiter `|`.
///
/// # Panics
/// When the table is none of [`TABLES`].
pub fn generate(table: &str) -> Vec<Bytes> {
    let mut rows = Vec::new();
    write_rows(table, SCALE, &mut rows).expect("a vector takes any bytes");
    rows.chunks(CHUNK).map(Bytes::copy_from_slice).collect()
}
