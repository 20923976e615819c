//! Network addresses, bit strings, times with a zone, and ranges.
