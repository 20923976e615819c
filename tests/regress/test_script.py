import random
import tempfile
import unittest
from pathlib import Path

from harness.process import HarnessError

from .script import split

# Each is one statement, although it contains a semicolon or something that resembles a quote or a command.
TRICKY = (
    "SELECT 'a;''b'",
    r"SELECT E'a\';b', 'c\'",
    'SELECT 1 AS "a;""b"',
    "SELECT $$;$$, $x$ $$; $x$, a$b$",
    "SELECT /* ; /* ' */ ; */ 1",
    "SELECT 1 -- it's; \\d\n + 2",
    "SELECT a[1:n], b::text",
    "CREATE RULE r AS ON INSERT TO t DO (SELECT 1; SELECT 2)",
    "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2; END",
    "BEGIN",
)


def texts(script):
    return [statement.sql for statement in split(script)]


class SplitTest(unittest.TestCase):
    def test_any_sequence_of_statements_is_recovered(self):
        generator = random.Random(1)
        for _ in range(200):
            statements = generator.choices(TRICKY, k=4)
            ends = generator.choices([";", ";\n", "; -- don't;\n", ";;/* ; */", "\n\\g\n", ";\n\\d+ t\n"], k=4)
            self.assertEqual(texts("".join(map(str.__add__, statements, ends))), statements)

    def test_lines_and_missing_last_semicolon(self):
        statements = split("-- note\n\nSELECT\n1;\nSELECT 2")
        self.assertEqual([(it.line, it.sql) for it in statements], [(3, "SELECT\n1"), (5, "SELECT 2")])

    def test_escaped_semicolon_joins_statements(self):
        self.assertEqual(texts(r"SELECT 1\; SELECT 2;"), ["SELECT 1; SELECT 2"])

    def test_backslash_follows_standard_conforming_strings(self):
        script = r"SET standard_conforming_strings = off; SELECT '\';'; RESET standard_conforming_strings; SELECT '\';"
        self.assertEqual(texts(script)[1::2], [r"SELECT '\';'", r"SELECT '\'"])

    def test_unicode_string_ignores_standard_conforming_strings(self):
        script = r"SET standard_conforming_strings TO off; SELECT U&'\' UESCAPE '!'; SELECT 2;"
        self.assertEqual(texts(script)[2:], ["SELECT 2"])

    def test_variables(self):
        script = "\\set a 'it''s'\n\\set two 'SELECT 1; ' 'SELECT 2'\nSELECT :'a', :\"a\", ':a', x::a, :b;\n:two;"
        self.assertEqual(texts(script), ["SELECT 'it''s', \"it's\", ':a', x::a, :b", "SELECT 1", "SELECT 2"])

    def test_copy_data_belongs_to_its_statement(self):
        statements = split("COPY t (bad) FROM stdin;\nCOPY t FROM stdin; -- note\n1;'\n\\N\n\\.\nSELECT 1;")
        self.assertEqual([(it.line, it.copy_data) for it in statements], [(1, ()), (2, ("1;'\n\\N\n",)), (6, ())])

    def test_copy_from_a_file_goes_through_the_client(self):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "rows").write_text("1\n")
            (copy,) = split("\\getenv d DIR\n\\set f :d '/rows'\nCOPY t FROM :'f' CSV;", {"DIR": folder})
        self.assertEqual((copy.sql, copy.copy_data), ("COPY t FROM STDIN CSV", ("1\n",)))

    def test_copy_that_would_act_on_the_server_is_dropped(self):
        self.assertEqual(texts("COPY t TO 'file'; COPY t FROM PROGRAM 'true'; SELECT 1;"), ["SELECT 1"])

    def test_reconnect_applies_to_the_next_statement(self):
        self.assertEqual([it.reconnect for it in split("SELECT 1;\n\\c -\nSELECT 2; SELECT 3;")], [False, True, False])

    def test_unsupported_input_is_an_error(self):
        for script in ("\\if :x\n", "SELECT 1 \\gset\n"):
            with self.subTest(script), self.assertRaises(HarnessError):
                split(script)
