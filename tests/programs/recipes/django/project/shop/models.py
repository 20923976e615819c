from django.db import models


class Pair(models.Model):
    a = models.IntegerField()
    b = models.IntegerField()

    class Meta:
        # Django finds the constraint by its column order, which here differs from the table's.
        unique_together = (("b", "a"),)
