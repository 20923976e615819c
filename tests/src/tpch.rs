//! The rows of TPC-H at scale 0.1, the same at every call, for its test and for `bench/compare`. Tables and queries are in `tests/tpch`.

use std::fmt::{Display, Write as _};

use bytes::Bytes;
use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};

const SCALE: f64 = 0.1;
/// Bytes of one message of COPY.
const CHUNK: usize = 1 << 20;
/// All tables.
pub const TABLES: [&str; 8] = ["region", "nation", "supplier", "customer", "part", "partsupp", "orders", "lineitem"];

/// Rows in the generator's form, `a|b|`, as chunks of COPY with that delimiter.
fn chunks(rows: impl Iterator<Item = impl Display>) -> Vec<Bytes> {
    let (mut chunks, mut chunk) = (Vec::new(), String::new());
    for row in rows {
        write!(chunk, "{row}").expect("a string takes any text");
        assert_eq!(chunk.pop(), Some('|'), "a row ends with a delimiter");
        chunk.push('\n');
        if chunk.len() >= CHUNK {
            chunks.push(Bytes::from(std::mem::take(&mut chunk)));
        }
    }
    chunks.push(Bytes::from(chunk));
    chunks
}

/// The rows of a table as messages of COPY, with the delimiter `|`.
///
/// # Panics
/// When it is none of [`TABLES`].
pub fn generate(table: &str) -> Vec<Bytes> {
    match table {
        "region" => chunks(RegionGenerator::new(SCALE, 1, 1).iter()),
        "nation" => chunks(NationGenerator::new(SCALE, 1, 1).iter()),
        "supplier" => chunks(SupplierGenerator::new(SCALE, 1, 1).iter()),
        "customer" => chunks(CustomerGenerator::new(SCALE, 1, 1).iter()),
        "part" => chunks(PartGenerator::new(SCALE, 1, 1).iter()),
        "partsupp" => chunks(PartSuppGenerator::new(SCALE, 1, 1).iter()),
        "orders" => chunks(OrderGenerator::new(SCALE, 1, 1).iter()),
        "lineitem" => chunks(LineItemGenerator::new(SCALE, 1, 1).iter()),
        _ => panic!("TPC-H has no table {table}"),
    }
}
