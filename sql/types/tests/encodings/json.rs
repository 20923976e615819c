//! JSON and jsonpath.
