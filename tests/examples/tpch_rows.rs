//! Prints a script for psql that fills the tables of TPC-H (`tests/tpch/schema.sql`).

use std::io::Write as _;

use quorate_tests::tpch::{TABLES, generate};

fn main() -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    for table in TABLES {
        writeln!(out, "COPY {table} FROM STDIN WITH (DELIMITER '|');")?;
        generate(table).iter().try_for_each(|chunk| out.write_all(chunk))?;
        writeln!(out, "\\.")?;
    }
    Ok(())
}
