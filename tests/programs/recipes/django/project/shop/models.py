from django.db import models


class Document(models.Model):
    name = models.CharField(max_length=20)
    data = models.JSONField(default=dict)


class Pair(models.Model):
    a = models.IntegerField()
    b = models.IntegerField()

    class Meta:
        # Django finds the constraint by its column order, which here differs from the table's.
        unique_together = (("b", "a"),)
