"""JSONField lookups, transforms and updates. Run by `manage.py shell`."""

from django.contrib.postgres.aggregates import JSONBAgg
from django.db.models import F
from django.db.models.fields.json import KT
from django.db.models.functions import JSONObject
from shop.models import Document

Document.objects.bulk_create(
    Document(name=name, data=data)
    for name, data in [
        ("chair", {"price": 40, "tags": ["wood", "red"], "maker": {"city": "Oslo"}}),
        ("lamp", {"price": 12.5, "tags": ["red"], "maker": None}),
        ("empty", {}),
    ]
)


def names(**lookup: object) -> list[str]:
    return list(Document.objects.filter(**lookup).order_by("name").values_list("name", flat=True))


assert names(data__price__gt=20) == ["chair"]
assert names(data__price__in=[12.5, 1]) == ["lamp"]
assert names(data__maker__city__istartswith="os") == ["chair"]
assert names(data__maker=None) == ["lamp"]
assert names(data__maker__isnull=True) == ["empty"]
assert names(data__tags__0="red") == ["lamp"]
assert names(data__contains={"tags": ["red"]}) == ["chair", "lamp"]
assert names(data__contained_by={"other": 1}) == ["empty"]
assert names(data__has_any_keys=["maker", "other"]) == ["chair", "lamp"]
assert Document.objects.annotate(city=KT("data__maker__city")).get(name="chair").city == "Oslo"

priced = Document.objects.filter(data__has_key="price")
assert priced.aggregate(prices=JSONBAgg("data__price", order_by="name")) == {"prices": [40, 12.5]}
assert [document.name for document in priced.order_by("data__price")] == ["lamp", "chair"]
Document.objects.filter(data={}).update(data=JSONObject(title=F("name")))
