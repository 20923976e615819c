"""Runs PostgreSQL's regression files on PostgreSQL and Quorate, and compares the answers statement by statement.

corpus.py downloads the files, script.py splits them, replay.py runs them, compare.py judges each statement, and
baseline.py reads and writes equal.txt. The text of the files never enters the repository.
"""
