"""The unmodified test suites of database libraries, on PostgreSQL and on Quorate."""
