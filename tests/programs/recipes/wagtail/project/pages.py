import django
from django.apps import apps
from django.contrib.auth import get_user_model
from django.test import Client

django.setup()
HomePage = apps.get_model("home", "HomePage")

home = HomePage.objects.get()
for title in ("Running replicas", "Baking bread", "A replica runs"):
    home.add_child(instance=HomePage(title=title)).save_revision().publish()


def titles(results):
    return sorted(page.title for page in results)


assert titles(HomePage.objects.search("replica")) == ["A replica runs", "Running replicas"]
assert titles(HomePage.objects.autocomplete("bak")) == ["Baking bread"]

client = Client()
assert client.get("/baking-bread/").status_code == 200
assert b"Baking bread" in client.get("/search/?query=bread").content
client.force_login(get_user_model().objects.create_superuser("admin"))
for path in ("/admin/", f"/admin/pages/{home.pk}/", "/admin/pages/search/?q=replica", "/admin/reports/site-history/"):
    assert client.get(path).status_code == 200, path
