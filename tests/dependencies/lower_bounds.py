"""`python -m tests.dependencies.lower_bounds EXTRA` prints the requirements of an extra as NAME==OLDEST, for pip."""

import sys
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

PYPROJECT = Path(__file__).resolve().parents[2] / "pyproject.toml"


def main(extra):
    extras = tomllib.loads(PYPROJECT.read_text())["project"]["optional-dependencies"]
    for requirement in map(Requirement, extras[extra]):
        [oldest] = (bound.version for bound in requirement.specifier if bound.operator == ">=")
        print(f"{requirement.name}=={oldest}")


if __name__ == "__main__":
    main(sys.argv[1])
