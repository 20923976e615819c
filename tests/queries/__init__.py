"""Generates nested queries from a seed, and compares the answers of Quorate and PostgreSQL."""
