"""Gives the oracle the interface of `ctx.memory`, on plain dicts and lists."""


class PlainList(list):
    def trim(self, keep):
        del self[: max(0, len(self) - keep)]


class PlainCounter:
    value = 0

    def add(self, amount):
        self.value += amount

    def clear(self):
        self.value = 0


class PlainText:
    value = ""

    def __str__(self):
        return self.value

    def __len__(self):
        return len(self.value)

    def append(self, new):
        self.value += new

    def insert(self, at, new):
        self.value = self.value[:at] + new + self.value[at:]

    def delete(self, start, stop):
        self.value = self.value[:start] + self.value[stop:]

    def set(self, new):
        self.value = new

    def clear(self):
        self.value = ""


class PlainMemory(dict):
    def map(self, name):
        return self.setdefault(name, {})

    def set(self, name):
        return self.setdefault(name, set())

    def list(self, name):
        return self.setdefault(name, PlainList())

    def counter(self, name):
        return self.setdefault(name, PlainCounter())

    def text(self, name):
        return self.setdefault(name, PlainText())

    def shown(self, names):
        """Return the values of these names as a replica shows them, without the empty ones."""
        values = {name: as_data(self.get(name)) for name in names}
        return {name: value for name, value in values.items() if value}


def as_data(value):
    if isinstance(value, PlainCounter | PlainText):
        return value.value
    return sorted(value) if isinstance(value, set) else value
