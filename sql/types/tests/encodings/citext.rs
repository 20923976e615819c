//! citext.
