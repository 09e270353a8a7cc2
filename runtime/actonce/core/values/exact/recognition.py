"""Finds the class of a stored part among the annotations of its reader.

Notes name a class, but a stored name must never decide what is imported or made, since a caller may have sent it. So
the name only chooses among the *options* that the annotation offers. For `pet: Cat | Dog | None`, those are `Cat`,
`Dog` and `NoneType`, and a note that names "Dog" gives `Dog`.

**Invariant: a class comes from the annotation, or is a loaded subclass of a model in it.** Nothing is imported.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, TypeVar, get_args, get_origin

from actonce.core.values.annotations import bare, field_types, is_model, is_union
from actonce.core.values.exact.classes import model_class
from actonce.core.values.exact.notes import Outline

_Candidate = tuple[Any, Outline]
"""The annotation of a model, and the outline of its class as it is now."""


def origin_of(annotation: Any) -> Any:
    """The class of an annotation, such as `list` for `list[int]`."""
    return get_origin(annotation) or annotation


def options_of(annotations: Any) -> list[Any]:
    """The annotations, with the members of unions in their place, and the bounds or constraints of type variables."""
    options = []
    for annotation in map(bare, annotations):
        if is_union(annotation):
            options += options_of(get_args(annotation))
        elif isinstance(annotation, TypeVar):
            options += options_of([annotation.__bound__] if annotation.__bound__ else annotation.__constraints__)
        else:
            options.append(annotation)
    return options


def types_by_key(annotation: Any) -> Mapping[str, Any]:
    """The annotations of a dict's items, if it stands for this TypedDict or model. A field also has its alias."""
    if not is_model(annotation):
        return field_types(annotation)
    model = model_class(origin_of(annotation))
    types = model.field_types(annotation)
    return {key: types.get(name, Any) for name, field in model.fields.items() for key in (name, field.alias)}


def class_named(name: str, options: list[Any]) -> Any:
    """The class of this name among the options, or None."""
    for option in options:
        classes_of_arguments = map(type, get_args(option))  # `Literal[Colour.RED]` offers the class `Colour`
        for cls in (origin_of(option), *classes_of_arguments):
            if isinstance(cls, type) and cls.__name__ == name:
                return cls
    return None


def recognise(stored: Outline, models: list[Any], *, with_subclasses: bool) -> Any:
    """Return the annotation of the model as which an instance with this outline is restored, or None.

    That is the stored class itself, or else its nearest base. A deploy may also have renamed or moved the class, which
    is then known by its fields and checks.

    Args:
        models: the options that are models.
        with_subclasses: if only a base of the stored class is annotated, look for the class among its subclasses.
    """
    candidates = [(annotation, model_class(origin_of(annotation)).outline) for annotation in models]
    # A lineage begins with the class itself, and goes on with its bases. So the stored class has the distance 0.
    bases = [
        (stored.lineage.index(outline.lineage[0]), annotation)
        for annotation, outline in candidates
        if outline.lineage and outline.lineage[0] in stored.lineage
    ]
    if not bases:
        return _renamed_class(stored, candidates)
    distance, nearest = min(bases, key=lambda base: base[0])
    if distance > 0 and with_subclasses:
        for subclass in _subclasses(origin_of(nearest)):
            if subclass.__name__ == stored.name and model_class(subclass).outline.lineage == stored.lineage:
                return subclass
    return nearest


def _renamed_class(stored: Outline, candidates: list[_Candidate]) -> Any:
    """The one candidate with the stored fields and checks. If several have them, the name must decide."""
    twins = [
        (annotation, outline)
        for annotation, outline in candidates
        if (outline.checks, outline.fields) == (stored.checks, stored.fields)
    ]
    namesakes = [annotation for annotation, outline in twins if outline.name == stored.name]
    matches = namesakes or [annotation for annotation, _ in twins]
    return matches[0] if len(matches) == 1 else None


def _subclasses(cls: type) -> Iterator[type]:
    """All loaded classes that derive from this one."""
    direct: list[type] = type.__subclasses__(cls)
    for subclass in direct:
        yield subclass
        yield from _subclasses(subclass)
