"""Generates schedules of concurrent sessions from a seed, and compares Quorate's behavior with PostgreSQL's.

generator.py builds a schedule (script.py) from a schema (schema.py) and statements (statements.py). reference.py plays
it on PostgreSQL, and comparison.py on Quorate, both through stage.py. sweep.py runs many seeds, checks each difference
(difference.py) against known_differences.txt (known.py), and reduces a new one to a short script (shrink.py).
"""
