"""Generates statements on indexed, skewed tables, and compares their cost on Quorate and PostgreSQL."""
