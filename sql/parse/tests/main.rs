//! Tests of the parsers. They share one binary, so that the parser is linked only once.

mod definitions;
mod numbers;
mod plpgsql;
