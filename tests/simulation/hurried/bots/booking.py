"""A booking service's handlers."""

from datetime import UTC, date, datetime, timedelta

import requests
from tests.simulation.hurried.outside import api, sql


class Calendar:
    def __init__(self, patient):
        self.patient = patient

    def free_slots(self):
        return requests.get(api("/slots")).json()

    def book(self, slot):
        return requests.post(api("/bookings"), json={"patient": self.patient, "slot": slot}).json()


async def first_free_slot(ctx, patient):
    calendar = Calendar(patient)
    slot = calendar.free_slots()[0]
    await ctx.post("chat", {"text": f"Does {slot} suit you?"})
    if await ctx.wait_for("answer"):
        await ctx.step("book", calendar.book, slot)
        return slot
    return None


async def remind(ctx, visit):
    when = datetime.now(UTC) + timedelta(hours=visit["in_hours"])
    await ctx.sleep(when - datetime.now(UTC) - timedelta(hours=1))
    await ctx.post("chat", {"text": f"{visit['name']}, your visit starts in an hour"})
    return "reminded"


def find_room(city):
    return requests.get(api(f"/rooms/{city}")).json()


def book_room(room):
    return requests.post(api("/bookings"), json=room).json()["id"]


async def hotel(ctx, city):
    room = await ctx.step("search", find_room, city)
    await ctx.post("chat", {"text": f"{room['hotel']} for {room['price']} euros?"})
    if not await ctx.wait_for("answer", timeout="2d"):
        return "declined"
    reference = await ctx.step("book", book_room, room)
    return f"booked as {reference}"


async def offer_seat(ctx, concert):
    for (name,) in sql("select name from waitlist"):
        await ctx.post("chat", {"text": f"{name}, a seat for {concert} is free. Want it?"})
        if await ctx.wait_for("answer", timeout="1d"):
            await ctx.step("remove", sql, "delete from waitlist where name = ?", name)
            return name
    return None


def table_for_tomorrow(ctx, guest):
    day = date.today() + timedelta(days=1)
    ctx.step("reserve", sql, "insert into reservations values (?, ?)", guest, day.isoformat())
    ctx.wait_for("host")
    ctx.post("chat", {"text": f"See you on {day}"})
    return day.isoformat()
