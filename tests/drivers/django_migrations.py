"""A project as django-admin makes it, with Django's own applications and a shop: migrated forth, used, dumped, loaded, and migrated back."""

import os
import pathlib
import subprocess
import sys
import tempfile

SETTINGS = """
import os
DATABASES["default"] = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
INSTALLED_APPS += ["shop"]
ALLOWED_HOSTS = ["testserver"]
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
"""

MODELS = """
from django.db import models
from django.db.models import F, Q
from django.db.models.functions import Lower

class Tag(models.Model):
    id = models.AutoField(primary_key=True)
    name = models.SlugField(max_length=20, unique=True)

class Product(models.Model):
    name = models.CharField(max_length=40)
    stock = models.PositiveIntegerField(default=0)
    price = models.IntegerField(db_index=True)
    tags = models.ManyToManyField(Tag)
    class Meta:
        indexes = [models.Index(fields=["-stock", "name"], condition=Q(stock__gt=0), name="in_stock")]
        constraints = [models.UniqueConstraint(Lower("name"), name="one_name"), models.CheckConstraint(condition=Q(price__gt=0), name="not_free")]

class Line(models.Model):
    customer = models.ForeignKey("auth.User", models.CASCADE)
    product = models.ForeignKey(Product, models.PROTECT)
    place = models.IntegerField(null=True)
    class Meta:
        unique_together = [("customer", "product")]
"""

# The second version of the models.
CHANGES = [
    ("models.AutoField", "models.BigAutoField"),
    ("max_length=20", "max_length=60"),
    ("models.IntegerField(db_index=True)", """models.DecimalField(max_digits=8, decimal_places=2)
    successor = models.OneToOneField("self", models.SET_NULL, null=True)
    dozens = models.GeneratedField(expression=F("stock") / 12, output_field=models.IntegerField(), db_persist=True)"""),
    ("models.IntegerField(null=True)", "models.IntegerField(default=1)"),
    ('unique_together = [("customer", "product")]',
     'constraints = [models.UniqueConstraint(fields=["customer", "place"], name="one_place", deferrable=models.Deferrable.DEFERRED)]'),
]

FILL = """
ann = User.objects.create_superuser("ann", password="secret")
tea = Product.objects.create(name="Tea", price=3, stock=30)
tea.tags.set(Tag.objects.bulk_create([Tag(name="hot"), Tag(name="dry")]))
tea.tags.add(Tag.objects.get_or_create(name="hot")[0])
Line.objects.create(customer=ann, product=tea)
"""

USE = """
from unittest import TestCase
from django.db import IntegrityError, transaction
from django.test import Client

tea = Product.objects.get(tags__name__startswith="ho", line__customer__username="ann")
assert (str(tea.price), tea.dozens) == ("3.00", 2)
line = Line.objects.select_related("customer").get()
for row, constraint in [(Product(name="TEA", price=1), "one_name"), (Product(name="Air", price=0), "not_free"),
                        (Line(customer=line.customer, product=tea), "one_place"), (Line(customer_id=404, product=tea), "fk_auth_user_id")]:
    with TestCase().assertRaisesRegex(IntegrityError, constraint), transaction.atomic():
        row.save()
with transaction.atomic():
    Line.objects.create(customer=line.customer, product_id=500, place=2)
    Product.objects.create(id=500, name="Late", price=1)
Product.objects.bulk_create([Product(id=500, name="Late", price=9)], update_conflicts=True, unique_fields=["id"], update_fields=["price"])
assert Product.objects.get(name="Late").price == 9
assert Tag.objects.create(name="new").id == 3

browser = Client()
assert browser.login(username="ann", password="secret")
assert browser.post("/admin/auth/group/add/", {"name": "clerks", "permissions": [Permission.objects.first().id]}).status_code == 302
assert b"clerks" in browser.get("/admin/").content and b">ann</a>" in browser.get("/admin/auth/user/?q=an").content
line.customer.delete()
assert not Line.objects.exists() and not LogEntry.objects.exists()
"""


def manage(*arguments):
    return subprocess.run([sys.executable, "manage.py", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def migrate_to(models):
    pathlib.Path("shop/models.py").write_text(models)
    manage("makemigrations", "--noinput")
    manage("migrate")


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    subprocess.run([sys.executable, "-m", "django", "startproject", "project", "."], check=True)
    manage("startapp", "shop")
    with open("project/settings.py", "a") as settings:
        settings.write(SETTINGS)
    migrate_to(MODELS)
    manage("shell", "-c", FILL)
    for old, new in CHANGES:
        MODELS = MODELS.replace(old, new)
    migrate_to(MODELS)
    assert "models.ForeignKey('ShopProduct'" in manage("inspectdb", "shop_line")
    manage("dumpdata", "shop", "auth.User", "-o", "all.json")
    manage("flush", "--noinput")
    manage("loaddata", "all.json")
    manage("shell", "-c", USE)
    manage("migrate", "contenttypes", "zero")
