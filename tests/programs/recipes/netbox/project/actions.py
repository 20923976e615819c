"""Calls NetBox's REST API from its shell, and prints the answers that the recipe checks."""

from typing import Any

from django.test import Client
from users.models import User

client = Client()
client.force_login(User.objects.get_or_create(username="admin", is_superuser=True)[0])


def api(method: str, path: str, body: object = None) -> Any:
    response = getattr(client, method)(f"/api/{path}/", body, content_type="application/json")
    if response.status_code >= 300:
        raise SystemExit(f"{method} {path}: {response.status_code} {response.content!r}")
    return response.json()


def create(path: str, **fields: object) -> int:
    return int(api("post", path, fields)["id"])


def named(path: str, name: str, **fields: object) -> int:
    return create(path, name=name, slug=name, **fields)


east, west = named("dcim/regions", "east"), named("dcim/regions", "west")
state = named("dcim/regions", "state", parent=east)
site = named("dcim/sites", "site", region=named("dcim/regions", "city", parent=state))
api("patch", f"dcim/regions/{state}", {"parent": west})
print("sites", *(client.get("/api/dcim/sites/", {"region_id": region}).json()["count"] for region in (east, west)))

model = create("dcim/device-types", model="switch", slug="switch", manufacturer=named("dcim/manufacturers", "maker"))
role = named("dcim/device-roles", "access")
devices = [create("dcim/devices", name=name, device_type=model, role=role, site=site) for name in ("sw10", "sw2")]
print("devices", *(device["name"] for device in api("get", "dcim/devices")["results"]))

ports = [create("dcim/interfaces", device=device, name="eth0", type="1000base-t") for device in devices]
a_end, b_end = ([{"object_type": "dcim.interface", "object_id": port}] for port in ports)
create("dcim/cables", a_terminations=a_end, b_terminations=b_end)
print("peer", api("get", f"dcim/interfaces/{ports[0]}")["connected_endpoints"][0]["device"]["name"])

prefix = create("ipam/prefixes", prefix="192.0.2.0/24")
print("addresses", *(it["address"] for it in api("post", f"ipam/prefixes/{prefix}/available-ips", [{}, {}])))
