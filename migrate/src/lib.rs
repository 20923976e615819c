//! `quorate migrate`: copies a PostgreSQL database into a grid, as an ordinary client of both.
