//! Prints a script for psql that fills the tables of TPC-H (`tests/tpch/schema.sql`): `tpch_rows [SCALE]`.

use std::io::{BufWriter, Write as _};

use anyhow::Context as _;
use quorate_tests::tpch::{SCALE, TABLES, write_rows};

fn main() -> anyhow::Result<()> {
    let scale = std::env::args().nth(1).map_or(Some(SCALE), |text| text.parse().ok());
    let scale = scale.filter(|scale| (0.01..=100_000.0).contains(scale)).context("give a scale from 0.01 to 100000")?;
    let mut out = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
    for table in TABLES {
        writeln!(out, "COPY {table} FROM STDIN WITH (DELIMITER '|');")?;
        write_rows(table, scale, &mut out)?;
        writeln!(out, "\\.")?;
    }
    Ok(out.flush()?)
}
