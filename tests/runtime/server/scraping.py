"""Reads the metrics of a simulated replica."""

import re

from actonce.facade.queries import Queries
from actonce.facade.status.steps import paced
from actonce.server.http.metrics import metrics

SAMPLE = re.compile(r'([a-z_]+)((?:\{(?:[a-z_]+="(?:[^"\\\n]|\\["\\n])*",?)+\})?) (-?[0-9.e+]+)\n')


def read(text: str) -> dict[str, float]:
    """Every line is a comment on the family that follows, or a sample of it."""
    found: dict[str, float] = {}
    family = ""
    for line in text.splitlines(keepends=True):
        if line.startswith("# HELP "):
            family = line.split()[2]
        elif line.startswith("# TYPE "):
            assert line.split()[2:] in ([family, "gauge"], [family, "counter"], [family, "histogram"])
        else:
            match = SAMPLE.fullmatch(line)
            assert match is not None, line
            assert match[1] in (family, f"{family}_bucket", f"{family}_sum", f"{family}_count")
            assert match[1] + match[2] not in found
            found[match[1] + match[2]] = float(match[3])
    return found


async def scrape(engine) -> dict[str, float]:
    return read(await paced(metrics(Queries(engine))))
