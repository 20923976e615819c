import unittest

from .spec_file import parse

_SESSIONS = """
# A comment with a { brace.
setup { CREATE TABLE t (id int) }
session a
step a1 { BEGIN }
step "a2" { SELECT count(*) FROM t # 1 }
session b
step b1 { BEGIN ISOLATION LEVEL SERIALIZABLE }
"""


class SpecFileTest(unittest.TestCase):
    def test_listed_permutations_leave_out_other_levels_and_markers(self) -> None:
        spec = parse(_SESSIONS + 'permutation a1(*) "a2"(b1 notices 1)\npermutation a1 b1')
        self.assertEqual(spec.permutations(5), [("a1", "a2")])
        self.assertEqual(spec.step("a2"), (0, " SELECT count(*) FROM t # 1 "))

    def test_interleavings_keep_the_order_of_each_session(self) -> None:
        spec = parse(_SESSIONS.replace("SERIALIZABLE", "READ COMMITTED"))
        self.assertEqual(spec.permutations(5), [("a1", "a2", "b1"), ("a1", "b1", "a2"), ("b1", "a1", "a2")])
