from dataclasses import dataclass
from decimal import Decimal

from django.db import connection, models

from concierge import settings  # noqa: F401


class Room(models.Model):
    name = models.CharField(primary_key=True, max_length=40)
    rate = models.DecimalField(max_digits=8, decimal_places=2)

    class Meta:
        app_label = "hotel"


class Wish(models.Model):
    guest = models.CharField(max_length=40)
    text = models.TextField()

    class Meta:
        app_label = "hotel"


@dataclass
class Offer:
    room: str
    rate: Decimal


def find_room(name: str) -> Offer:
    room = Room.objects.get(name=name)
    return Offer(room.name, room.rate)


def save_wish(wish: Wish) -> int:
    wish.text = wish.text.capitalize()
    wish.save()
    return wish.pk


def set_up() -> None:
    if connection.introspection.table_names():
        return
    with connection.schema_editor() as editor:
        editor.create_model(Room)
        editor.create_model(Wish)
    Room.objects.create(name="Garden Suite", rate=Decimal("185.00"))
    Room.objects.create(name="Attic Room", rate=Decimal("92.50"))
