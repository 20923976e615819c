"""Servers, processes and installations. Shared with tests/regress."""
