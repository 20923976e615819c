from django.db import IntegrityError, transaction
from django.test import TestCase

from .models import Pair


class PairTest(TestCase):
    def test_duplicate_is_rejected(self):
        Pair.objects.create(a=1, b=2)
        with self.assertRaises(IntegrityError), transaction.atomic():
            Pair.objects.create(a=1, b=2)
        self.assertEqual(list(Pair.objects.values_list("a", "b")), [(1, 2)])
