import unittest

from .scope import Scope
from .script import Statement


class ScopeTest(unittest.TestCase):
    def check(self, script):
        """A line begins with + if it is in scope and with - if not, followed by ! if PostgreSQL rejects it."""
        scope = Scope()
        for line in script.strip().splitlines():
            mark, sql = line.split(maxsplit=1)
            reason = scope.exclusion(Statement(1, sql), succeeded="!" not in mark)
            self.assertEqual("-" if reason else "+", mark[0], f"{sql}: {reason}")

    def test_similar_syntax_is_in_scope(self):
        self.check("""
            + CREATE TABLE t AS SELECT rank() OVER (PARTITION BY a) FROM u
            + CREATE TABLE v (rule text, a int CHECK (a > 0) NO INHERIT)
            + ALTER TABLE v ADD CHECK (a > 1) NO INHERIT
            + ALTER ROLE r INHERIT
            + CREATE FUNCTION f() RETURNS text LANGUAGE sql AS $$ SELECT ' language c ' $$
        """)

    def test_partitions_until_they_are_dropped(self):
        self.check("""
            - CREATE TABLE p (a int) PARTITION BY LIST (a)
            - CREATE TABLE p1 PARTITION OF p DEFAULT
            + CREATE TABLE p2 (a int)
            - ALTER TABLE p ATTACH PARTITION p2 FOR VALUES IN (2)
            - SELECT * FROM other o, public.p2
            - SELECT 'p1'::regclass
            - GRANT SELECT ON p TO PUBLIC
            - CREATE TRIGGER t AFTER UPDATE OF a ON p EXECUTE FUNCTION f()
            + SELECT f() FROM other
            - DROP TABLE p
            +! SELECT * FROM p
            + CREATE TABLE p1 (a int)
            + SELECT * FROM p1
        """)

    def test_columns_aliases_and_ctes_are_not_objects(self):
        self.check("""
            - CREATE TABLE b () INHERITS (a)
            - SELECT * FROM a
            + SELECT a, b, 'from a' FROM t a JOIN u b ON a.a = b.b ORDER BY a, b
            + UPDATE t SET a = 1, b = 2
            + WITH a (n) AS (SELECT 1) SELECT * FROM a
        """)

    def test_only_changed_objects_are_affected(self):
        self.check("""
            - CREATE RULE r AS ON INSERT TO t DO INSTEAD INSERT INTO log SELECT * FROM source
            + SELECT * FROM log, source
            - CREATE VIEW v AS SELECT * FROM t, source
            - ALTER VIEW v RENAME TO w
            - INSERT INTO copied SELECT * FROM w, source
            - SELECT * FROM copied
            + SELECT * FROM source
            - CREATE FUNCTION f() RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM t $$
            - SELECT f()
            - DROP FUNCTION f()
            +! SELECT f()
        """)

    def test_truncate_restores_a_table_without_rules(self):
        self.check("""
            - CREATE RULE r AS ON DELETE TO t DO INSTEAD NOTHING
            - TRUNCATE t
            - DROP RULE r ON t
            - SELECT * FROM t
            + TRUNCATE t
            + SELECT * FROM t
            - CREATE TABLE child () INHERITS (t)
            - TRUNCATE t
        """)

    def test_a_rejected_statement_changes_nothing(self):
        self.check("""
            -! CREATE TABLE child () INHERITS (parent)
            + SELECT * FROM parent
            -! CREATE FUNCTION f() RETURNS trigger AS 'library' LANGUAGE C
            -! CREATE TRIGGER t BEFORE INSERT ON parent EXECUTE FUNCTION f()
            + INSERT INTO parent VALUES (1)
        """)
