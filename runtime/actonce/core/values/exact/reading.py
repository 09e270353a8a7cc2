"""Restores a value from its plain form and its notes, without running the checks of its classes again.

Classes come only from the reader's annotation. An instance of any other class is validated like input from outside,
and so is a field whose declaration has changed since, if its value no longer fits. A field that could not be stored, or
that lacked its annotated type, comes from a validated copy.
"""

from __future__ import annotations

import copy
import dataclasses
import sys
from collections import defaultdict, deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from enum import Enum
from functools import cached_property
from typing import Any, TypeVar, Union, get_args, get_origin
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from actonce.core.values.annotations import bare, field_types, is_model, is_named_tuple, is_typed_dict, is_union
from actonce.core.values.exact import notes
from actonce.core.values.exact.classes import ModelClass, model_class
from actonce.core.values.exact.notes import (
    Absent,
    Derived,
    Field,
    Items,
    Lost,
    Model,
    Named,
    Note,
    Outline,
    Own,
    Pairs,
    Same,
    Zoned,
)
from actonce.core.values.plain_values import to_plain
from actonce.core.values.restoring import MAPPINGS, SEQUENCES, Misfit, build, conforms, item_type
from actonce_crdt import ValueInvalid
from actonce_crdt.values import field_path

_MISSING = dataclasses.MISSING
_CHANGED = "validation would change it, and this sender may not skip validation: send the input as a dict"


class _NotStored(Misfit):
    """The writer could not store this part."""


def read_notes(plain: Any, found: notes.Notes, annotation: Any, path: str, *, is_trusted: bool) -> Any:
    """The value of this type that a plain form and the notes on its models stand for.

    Raises:
        Misfit: they stand for none.
    """
    is_input = is_trusted and bool(found.additions.with_defaults)
    if is_input:
        found = notes.unpack_notes(found.additions.with_defaults)
    if found.root is None:
        return build(plain, annotation, path)
    value = _Reader(found, is_trusted=is_trusted, is_input=is_input).read(found.root, plain, [annotation], path)
    return value if conforms(value, annotation) else build(value, annotation, path)


class _Reader:
    def __init__(self, found: notes.Notes, *, is_trusted: bool, is_input: bool) -> None:
        self.is_input = is_input
        """The plain form is what a caller has sent, and the notes are those of the instance that was made of it."""
        self._keeps_subclasses = found.additions.has_subclass
        self.outlines = found.outlines
        self.mistyped = frozenset(found.mistyped)
        self.is_trusted = is_trusted
        self.instances: dict[int, Any] = {}
        self._is_exact = True
        self._depth = 0
        """How many models enclose the present part."""

    def read_whole(self, note: Note, plain: Any, annotation: Any, path: str) -> tuple[Any, bool]:
        """`read`, and False if a part stayed plain because the annotation does not name its class."""
        outer = self._is_exact
        self._is_exact = True
        found = self.read(note, plain, [annotation], path), self._is_exact
        self._is_exact = outer
        return found

    def read(self, note: Note, plain: Any, annotations: list[Any], path: str) -> Any:
        """One part as it was written. `annotations` are those that it may have, and serve only to find classes."""
        match note:
            case None:
                return plain
            case Model():
                return self._model(note, plain, options_of(annotations), path)
            case Items():
                return self._sequence(note, plain, options_of(annotations), path)
            case Pairs():
                return self._mapping(note, plain, options_of(annotations), path)
            case Own() if self._depth or self.is_input:
                return self.read(note.note, note.plain, annotations, path)
            case int() if self._depth:
                return read_scalar(notes.SCALARS[note], plain, path)
            case Zoned() if self._depth:
                return in_zone(build(plain, datetime, path), note) if self.is_trusted else build(plain, datetime, path)
            case Named() if self._depth and (cls := class_named(note.name, options_of(annotations))) is not None:
                return instance_of(cls, plain, path)
            case Same() if self.is_trusted and note.number in self.instances:
                return self.instances[note.number]
            case Lost():
                raise _NotStored(path, note.reason)
        self._is_exact = False
        return plain

    def _sequence(self, note: Items, plain: Any, options: list[Any], path: str) -> Any:
        parts = notes.parts_of(plain, len(note.items))
        options = [one for one in options if origin_of(one) in SEQUENCES or is_named_tuple(origin_of(one))]
        items = [
            part if one is None else self.read(one, part, [item_type(x, at) for x in options], f"{path}[{at}]")
            for at, (one, part) in enumerate(zip(note.items, parts, strict=True))
        ]
        if note.maxlen is not None:
            return deque(items, note.maxlen)
        if isinstance(note.kind, int):
            return notes.SEQUENCES[note.kind](items)
        cls = class_named(note.kind, options)
        return tuple.__new__(cls if cls is not None and len(cls._fields) == len(items) else tuple, items)

    def _mapping(self, note: Pairs, plain: Any, options: list[Any], path: str) -> Any:
        arguments = [(*get_args(one), Any, Any) for one in options if origin_of(one) in MAPPINGS]
        by_key = [_types_by_key(one) for one in options if is_typed_dict(origin_of(one)) or is_model(one)]
        pairs = notes.pairs_of(plain, len(note.items))
        found = {}
        for key_note, item_note, (plain_key, part) in zip(note.keys, note.items, pairs, strict=True):
            key = self.read(key_note, plain_key, [one[0] for one in arguments], path)
            annotations = [one[1] for one in arguments] + [one[key] for one in by_key if key in one]
            found[key] = self.read(item_note, part, annotations, field_path(path, plain_key or str(key)))
        cls = notes.MAPPINGS[note.kind]
        return defaultdict(notes.FACTORIES[note.factory], found) if cls is defaultdict else cls(found)

    def _model(self, note: Model, plain: Any, options: list[Any], path: str) -> Any:
        outline = self.outlines[note.outline]
        models = [one for one in options if is_model(one)]
        with_subclasses = self.is_trusted and (self._depth > 0 or self._keeps_subclasses)
        annotation = _recognise(outline, models, with_subclasses=with_subclasses)
        if annotation is None and not models:
            self._is_exact = False
            return plain
        if annotation is None:
            converted = build(plain, Union[tuple(options)], path)  # noqa: UP007 - made at run time
            with suppress(AttributeError):
                converted.model_fields_set.difference_update(_unset_names(note, outline))
            return converted
        model = model_class(origin_of(annotation))
        if not model.can_be_blank:
            return build(plain, annotation, path) if self.is_input else _validate_unchanged(annotation, plain, path)
        self._depth += 1
        try:
            made = _Instance(self, note, plain, annotation, path).restore()
        finally:
            self._depth -= 1
        return made if self.is_trusted or self._depth else _validate_like(made, annotation, plain, path)


class _Instance:
    """Restores one instance of a class that was recognised."""

    def __init__(self, reader: _Reader, note: Model, plain: Any, annotation: Any, path: str) -> None:
        self._reader = reader
        self._note = note
        self._plain = plain
        self._annotation = annotation
        self._path = path
        self._outline = reader.outlines[note.outline]
        self._model: ModelClass = model_class(origin_of(annotation))
        self._types = self._model.types if annotation is self._model.cls else self._model.field_types(annotation)
        self._validated: Any = _MISSING
        # An attribute that only the class can make, such as a lock or the state of an ORM, may refer to its instance.
        is_derived = reader.is_trusted and Derived() in note.attributes.values()
        self._made = reader.instances[note.number] = self._validate() if is_derived else self._model.blank()

    def restore(self) -> Any:
        model = self._model
        note = self._note
        stored = {field.name: (field, one) for field, one in zip(self._outline.fields, note.fields, strict=True)}
        known = self._plain if type(self._plain) is dict else {}
        for name in model.fields:
            value = self._field(*stored[name]) if name in stored else self._new_field(name)
            if value is not _MISSING:
                model.set_field(self._made, name, value)
        if model.allows_extras:
            for key in (key for key in note.extras if key not in model.fields or key in stored):
                self._extra(key, known.get(key))
        if model.is_pydantic:
            self._made.model_fields_set.difference_update(_unset_names(note, self._outline))
        if self._reader.is_trusted:
            self._attributes()
        return self._made

    def _field(self, field: Field, note: Note) -> Any:
        """One that the plain form lacks and the notes cannot give is left out, as if the class had gained it since."""
        try:
            value = self._stored_field(field, note)
        except Misfit as misfit:
            was_not_stored = isinstance(misfit, _NotStored) or isinstance(note, Derived)
            if not was_not_stored or notes.part_of(self._plain, field) is not None:
                raise
            try:
                return self._new_field(field.name)
            except Misfit:
                raise _NotStored(misfit.path, f"{misfit.reason}, and the excluded field has no default") from None
        if self._model.is_pydantic:
            self._made.model_fields_set.add(field.name)
        return value

    def _stored_field(self, field: Field, note: Note) -> Any:
        name = field.name
        annotation = self._types.get(name, Any)
        part = notes.part_of(self._plain, field)
        is_unchanged = self._model.validates and field.declaration == self._model.fields[name].declaration
        is_mistyped = is_unchanged and (self._note.number, name) in self._reader.mistyped
        if note is None and not is_mistyped and (is_unchanged or type(part) is annotation):
            return part
        place = f"{self._path}.{name}"
        if isinstance(note, Absent):
            return _MISSING
        if isinstance(note, Derived):
            return self._derived(getattr(self._validate(), name), field, place)
        instances = len(self._reader.instances)
        value, is_exact = self._reader.read_whole(note, part, annotation, place)
        if is_mistyped:
            with suppress(Misfit, ValueInvalid):
                if conforms(validated := self._validated_field(field, value), annotation):
                    has_instances = len(self._reader.instances) > instances  # the copy has validated those twice
                    return build(value, annotation, place) if has_instances else validated
        may_make_it = self._reader.is_input or (part is not None and self._model.has_hooks)
        if not is_exact and may_make_it:  # a hook or a default may know the class
            with suppress(Misfit):
                return self._derived(getattr(self._validate(), name), field, place)
        if is_unchanged or value is msgspec.UNSET or (value is None and self._model.default(name) is None):
            return value
        if conforms(value, annotation):
            return value
        return self._validated_field(field, value) if self._model.validates else build(value, annotation, place)

    def _validated_field(self, field: Field, value: Any) -> Any:
        """What validation makes of the value. That of an excluded field is first added to the plain form."""
        if type(self._plain) is not dict or notes.part_of(self._plain, field) is not None:
            return getattr(self._validate(), field.name)
        key = field.name if field.name in self._plain else field.alias or field.name
        plain = self._plain | {key: to_plain(value, self._path, in_model=True)}
        return getattr(self._build(plain), field.name)

    def _derived(self, value: Any, field: Field, place: str) -> Any:
        """Accept a value that validation made, if it still has the stored plain form."""
        part = notes.part_of(self._plain, field)
        if part is not None and not self._reader.is_input and part != notes.part_of(self._validated_form, field):
            raise Misfit(place, "it can be restored only by validating it again, and that changes it")
        return value

    def _new_field(self, name: str) -> Any:
        """The class has gained it since, and may compute it, or read it under an earlier name."""
        try:
            validated = self._validate()
        except Misfit:
            if (default := self._model.default(name)) is _MISSING:
                raise
            return default
        if self._model.is_pydantic and name in validated.model_fields_set:
            self._made.model_fields_set.add(name)
        return getattr(validated, name, _MISSING)

    def _extra(self, key: str, part: Any) -> None:
        note = self._note.extras[key]
        place = f"{self._path}.{key}"
        if isinstance(note, Derived):
            value = self._derived(self._validate().__pydantic_extra__[key], Field(key, "", 0), place)
        else:
            annotation = (Any, *get_args(self._types.get("__pydantic_extra__")))[-1]
            value, _ = self._reader.read_whole(note, part, annotation, place)
        self._made.__pydantic_extra__[key] = value
        self._made.model_fields_set.add(key)

    def _attributes(self) -> None:
        """Those that could not be stored, and those that changed code would set, come from a validated copy."""
        model = self._model
        restored = {}
        for name, note in self._note.attributes.items():
            value, is_exact = self._reader.read_whole(note, None, self._types.get(name, Any), f"{self._path}.{name}")
            if is_exact:
                restored[name] = value
        if len(restored) < len(self._note.attributes):
            restored = model.attributes(self._validate()) | restored
        elif self._outline.checks != model.outline.checks:
            with suppress(Misfit):
                restored = model.attributes(self._validate()) | restored
        for name, value in restored.items():
            if name not in model.fields:
                model.set_field(self._made, name, value)

    def _validate(self) -> Any:
        """The instance that the class makes of the plain form. Only the parts that notes cannot give are taken."""
        if self._validated is _MISSING:
            self._validated = self._build(self._plain)
        return self._validated

    @cached_property
    def _validated_form(self) -> Any:
        """Of another instance, since serializing may use up an iterator."""
        return to_plain(self._build(self._plain), self._path)

    def _build(self, plain: Any) -> Any:
        given = copy.deepcopy(plain)
        if self._reader.is_input:
            return build(given, self._annotation, self._path)
        for field, note in zip(self._outline.fields, self._note.fields, strict=True):
            if isinstance(note, Own) and type(given) is dict and not given.keys() & {field.name, field.alias}:
                given[field.alias or field.name] = copy.deepcopy(note.plain)  # it is excluded
        return build(given, self._annotation, self._path)


# Finding classes


def origin_of(annotation: Any) -> Any:
    """The class of an annotation, such as `list` for `list[int]`."""
    return get_origin(annotation) or annotation


def options_of(annotations: Any) -> list[Any]:
    """The annotations, with the members of unions in their place."""
    found = []
    for annotation in map(bare, annotations):
        if is_union(annotation):
            found += options_of(get_args(annotation))
        elif isinstance(annotation, TypeVar):
            found += options_of([annotation.__bound__] if annotation.__bound__ else annotation.__constraints__)
        else:
            found.append(annotation)
    return found


def _types_by_key(annotation: Any) -> Mapping[str, Any]:
    """The annotations of a dict's items, if it stands for this TypedDict or model."""
    if not is_model(annotation):
        return field_types(annotation)
    model = model_class(origin_of(annotation))
    types = model.field_types(annotation)
    return {key: types.get(name, Any) for name, field in model.fields.items() for key in (name, field.alias)}


def class_named(name: str, options: list[Any]) -> Any:
    """The class of this name among the annotations, or None."""
    classes = (one for option in options for one in (origin_of(option), *map(type, get_args(option))))  # of a `Literal`
    return next((cls for cls in classes if isinstance(cls, type) and cls.__name__ == name), None)


def _recognise(outline: Outline, models: list[Any], *, with_subclasses: bool) -> Any:
    """The annotation of the class that wrote this outline, perhaps renamed or moved, or else of its nearest base."""
    outlines = [(one, model_class(origin_of(one)).outline) for one in models]
    bases = [(outline.lineage.index(its.lineage[0]), one) for one, its in outlines if _is_base(its, outline)]
    if bases:
        distance, base = min(bases, key=lambda pair: pair[0])
        if distance and with_subclasses:
            loaded = (cls for cls in _subclasses(origin_of(base)) if cls.__name__ == outline.name)
            return next((cls for cls in loaded if model_class(cls).outline.lineage == outline.lineage), base)
        return base
    twins = [(one, its) for one, its in outlines if (its.checks, its.fields) == (outline.checks, outline.fields)]
    twins = [(one, its) for one, its in twins if its.name == outline.name] or twins
    return twins[0][0] if len(twins) == 1 else None


def _is_base(base: Outline, outline: Outline) -> bool:
    return bool(base.lineage) and base.lineage[0] in outline.lineage


def _subclasses(cls: type) -> Iterator[type]:
    direct: list[type] = type.__subclasses__(cls)
    for one in direct:
        yield one
        yield from _subclasses(one)


# Single values


def read_scalar(cls: type, plain: Any, path: str) -> Any:
    """The instance of one of `notes.SCALARS` that a plain form stands for."""
    if cls is msgspec.UnsetType:
        return msgspec.UNSET
    return cls(plain) if cls.__module__ == "ipaddress" else build(plain, cls, path)


def in_zone(moment: datetime, note: Zoned) -> datetime:
    """The moment keeps only its offset if this machine lacks the zone, or has other rules for it."""
    with suppress(ZoneInfoNotFoundError):
        zoned = moment.replace(tzinfo=ZoneInfo(note.zone), fold=note.fold)
        if zoned.utcoffset() == moment.utcoffset():
            return zoned
    return moment


def instance_of(cls: Any, plain: Any, path: str) -> Any:
    """The instance of a class that a `Named` note refers to."""
    if issubclass(cls, Enum):
        members = (member for member in cls if to_plain(member, path, in_model=True) == plain)
        member = next(members, None) if not isinstance(plain, int) else None
        return build(plain, cls, path) if member is None else member
    if issubclass(cls, type(plain)):
        return type(plain).__new__(cls, plain)
    return sys.modules["pydantic"].TypeAdapter(cls).validate_python(plain)


def _unset_names(note: Model, outline: Outline) -> set[str]:
    names = [*(field.name for field in outline.fields), *note.extras]
    return {name for index, name in enumerate(names) if note.unset >> index & 1}


# Instances that must pass their checks again


def _validate_unchanged(annotation: Any, plain: Any, path: str) -> Any:
    validated = build(copy.deepcopy(plain), annotation, path)
    _confirm(plain, to_plain(validated, path), path, reason="its class would convert it a second time")
    return validated


def _validate_like(made: Any, annotation: Any, plain: Any, path: str) -> Any:
    """A validated instance that equals `made`."""
    model = model_class(type(made))
    given = copy.deepcopy(plain)
    for name, value in model.field_values(made).items():
        is_excluded = type(given) is dict and model.is_pydantic and model.cls.model_fields[name].exclude
        if is_excluded and (value is not None or name in made.model_fields_set):
            given[model.fields[name].alias or name] = copy.deepcopy(value)
    validated = build(given, annotation, path)
    _confirm(made, validated, path, reason=_CHANGED)
    return validated


def _confirm(sent: Any, validated: Any, path: str, *, reason: str) -> None:
    """Raise `Misfit` where the two differ, and mark the fields of `validated` as unset that are so in `sent`."""
    if is_model(type(sent)) and type(validated) is type(sent):
        model = model_class(type(sent))
        values = model.field_values(validated)
        for name, value in model.field_values(sent).items():
            _confirm(value, values.get(name), f"{path}.{name}", reason=reason)
        if model.is_pydantic:
            _confirm(sent.__pydantic_extra__, validated.__pydantic_extra__, path, reason=reason)
            validated.model_fields_set.intersection_update(sent.model_fields_set)
    elif isinstance(sent, Mapping) and isinstance(validated, Mapping) and sent.keys() == validated.keys():
        for key, value in sent.items():
            _confirm(value, validated[key], field_path(path, str(key)), reason=reason)
    elif isinstance(sent, list | tuple | deque) and isinstance(validated, list | tuple | deque):
        if len(sent) != len(validated):
            raise Misfit(path, reason)
        for at, (one, other) in enumerate(zip(sent, validated, strict=True)):
            _confirm(one, other, f"{path}[{at}]", reason=reason)
    elif sent != validated and to_plain(sent, path, in_model=True) != validated:
        raise Misfit(path, reason)
