"""Restores a value from its plain form and its notes, without running the checks of its classes again.

A step returns `Order(price=1200, due=date(2030, 1, 1))`, whose validator has turned 12 euros into cents. It is stored
as its *plain form*, `{"price": 1200, "due": "2030-01-01"}`, and as *notes* (`notes.py`), which say that the dict was an
`Order` and the text a `date`. To validate the plain form in a replay would give a price of 120000. So this module makes
a blank `Order`, and sets its fields.

**Invariant: a field that was stored exactly, and whose declaration is the same, comes back as it was written.**

Anything else needs the class. It then validates a *copy* of the plain form, and only the field in question is taken
from that copy. This concerns a field that:

- could not be stored, or lacked its annotated type;
- the class has gained since;
- has another declaration now, which its value no longer fits.

Classes come only from the reader's annotation (`recognition.py`). An instance of any other class is validated like
input from outside. Notes are *trusted* if the agent's own code wrote them, or a caller with all rights. An instance
from any other sender must pass its checks again (`revalidation.py`).

`_Reader` walks through the value, and has an `_InstanceReader` restore each model in it.
"""

from __future__ import annotations

import copy
import dataclasses
from collections import defaultdict, deque
from contextlib import suppress
from datetime import datetime
from functools import cached_property
from typing import Any, Union, get_args

import msgspec

from actonce.core.values.annotations import is_model, is_named_tuple, is_typed_dict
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
    Outline,
    Own,
    Pairs,
    Same,
    TypeNote,
    Zoned,
)
from actonce.core.values.exact.recognition import class_named, options_of, origin_of, recognise, types_by_key
from actonce.core.values.exact.revalidation import validate_like, validate_unchanged
from actonce.core.values.exact.scalars import in_zone, instance_of, read_scalar
from actonce.core.values.plain_values import to_plain
from actonce.core.values.restoring import MAPPINGS, SEQUENCES, Misfit, build, conforms, item_type
from actonce_crdt import ValueInvalid
from actonce_crdt.values import field_path

_MISSING = dataclasses.MISSING
"""Stands for no value, since None is one."""


class _NotStored(Misfit):
    """The writer could not store this part."""


def read_type_notes(plain: Any, found: notes.TypeNotes, annotation: Any, path: str, *, is_trusted: bool) -> Any:
    """Return the value of this type that a plain form and the notes on its models stand for.

    Args:
        path: what the value is called in an error, such as "result".

    Raises:
        Misfit: they stand for no such value.
    """
    # A payload that has left out some fields also carries the notes of the instance that was first made of it. Reading
    # those gives every run the same defaults, even if a default is a new id or the current time.
    is_raw_input = is_trusted and bool(found.additions.with_defaults)
    if is_raw_input:
        found = notes.unpack_type_notes(found.additions.with_defaults)
    if found.root is None:  # the writer had no model, so there is nothing that validation would convert twice
        return build(plain, annotation, path)
    reader = _Reader(found, is_trusted=is_trusted, is_raw_input=is_raw_input)
    value = reader.read(found.root, plain, [annotation], path)
    # Outside of models, the annotation alone decides what a part becomes, as the tuple in `tuple[Order, date]`.
    return value if conforms(value, annotation) else build(value, annotation, path)


class _Reader:
    """Walks through the parts of one value, and through their notes beside them."""

    def __init__(self, found: notes.TypeNotes, *, is_trusted: bool, is_raw_input: bool) -> None:
        self.is_trusted = is_trusted
        self.is_raw_input = is_raw_input
        """The plain form is what a caller has sent, and the notes are those of the instance that was made of it.

        That plain form has never been validated, so validation is allowed to change it.
        """
        self.outlines = found.outlines
        self.mistyped = frozenset(found.mistyped)
        self.instances: dict[int, Any] = {}
        """The instances that were begun so far, by their `Model.number`, to which a `Same` note refers."""
        self._keeps_subclasses = found.additions.has_subclass
        self._is_exact = True
        """False once a part has stayed plain. See `read_and_judge`."""
        self._depth = 0
        """How many models enclose the present part."""

    def read_and_judge(self, note: TypeNote, plain: Any, annotation: Any, path: str) -> tuple[Any, bool]:
        """Return what `read` does, and whether it is exact.

        It is not if a part of it stayed plain, because the annotation does not name that part's class.
        """
        was_exact = self._is_exact
        self._is_exact = True
        value = self.read(note, plain, [annotation], path)
        is_exact = self._is_exact
        self._is_exact = was_exact  # the caller deals with the verdict, so the enclosing part stays as it was
        return value, is_exact

    def read(self, note: TypeNote, plain: Any, annotations: list[Any], path: str) -> Any:
        """Return one part as it was written. `annotations` are those that it may have, and only serve to find classes.

        Raises:
            Misfit: the part cannot be restored.
        """
        is_in_model = self._depth > 0  # elsewhere, a scalar is left to the annotation and to `leaves.py`
        match note:
            case None:
                return plain
            case Model():
                return self._read_model(note, plain, options_of(annotations), path)
            case Items():
                return self._read_sequence(note, plain, options_of(annotations), path)
            case Pairs():
                return self._read_mapping(note, plain, options_of(annotations), path)
            case Own() if is_in_model or self.is_raw_input:
                return self.read(note.note, note.plain, annotations, path)
            case int() if is_in_model:
                return read_scalar(notes.SCALARS[note], plain, path)
            case Zoned() if is_in_model:
                moment = build(plain, datetime, path)
                return in_zone(moment, note) if self.is_trusted else moment  # the zone's name selects a file
            case Named() if is_in_model and (cls := class_named(note.name, options_of(annotations))) is not None:
                return instance_of(cls, plain, path)
            case Same() if self.is_trusted and note.number in self.instances:
                return self.instances[note.number]
            case Lost():
                raise _NotStored(path, note.reason)
        self._is_exact = False
        return plain

    def _read_sequence(self, note: Items, plain: Any, options: list[Any], path: str) -> Any:
        parts = notes.parts_of(plain, len(note.items))
        sequence_types = [one for one in options if origin_of(one) in SEQUENCES or is_named_tuple(origin_of(one))]
        items = []
        for index, (item_note, part) in enumerate(zip(note.items, parts, strict=True)):
            if item_note is None:  # most items have no note, so spare them the search for their types
                items.append(part)
            else:
                item_types = [item_type(sequence_type, index) for sequence_type in sequence_types]
                items.append(self.read(item_note, part, item_types, f"{path}[{index}]"))

        if note.maxlen is not None:
            return deque(items, note.maxlen)
        if isinstance(note.kind, int):
            return notes.SEQUENCES[note.kind](items)
        # It was a named tuple. If the annotation no longer has that class with as many fields, it is a plain tuple.
        cls = class_named(note.kind, sequence_types)
        still_fits = cls is not None and len(cls._fields) == len(items)
        return tuple.__new__(cls if still_fits else tuple, items)

    def _read_mapping(self, note: Pairs, plain: Any, options: list[Any], path: str) -> Any:
        # The padding gives a bare `dict` and a `Counter[str]` a type for their keys and one for their items.
        type_arguments = [(*get_args(one), Any, Any) for one in options if origin_of(one) in MAPPINGS]
        key_types = [arguments[0] for arguments in type_arguments]
        types_of_any_item = [arguments[1] for arguments in type_arguments]
        typed_keys = [types_by_key(one) for one in options if is_typed_dict(origin_of(one)) or is_model(one)]

        pairs = notes.pairs_of(plain, len(note.items))
        items = {}
        for key_note, item_note, (plain_key, part) in zip(note.keys, note.items, pairs, strict=True):
            key = self.read(key_note, plain_key, key_types, path)
            item_types = types_of_any_item + [types[key] for types in typed_keys if key in types]
            items[key] = self.read(item_note, part, item_types, field_path(path, plain_key or str(key)))
        cls = notes.MAPPINGS[note.kind]
        return defaultdict(notes.FACTORIES[note.factory], items) if cls is defaultdict else cls(items)

    def _read_model(self, note: Model, plain: Any, options: list[Any], path: str) -> Any:
        outline = self.outlines[note.outline]
        models = [option for option in options if is_model(option)]
        is_outermost = self._depth == 0
        # Release 0.9.0 makes an outermost instance into the annotated base, so newer notes must ask for the subclass.
        with_subclasses = self.is_trusted and (not is_outermost or self._keeps_subclasses)
        annotation = recognise(outline, models, with_subclasses=with_subclasses)

        if annotation is None and not models:  # the reader asks for no model, as with `Any` or `dict`
            self._is_exact = False
            return plain
        if annotation is None:  # it asks for another model, whose checks this value has never passed
            converted = build(plain, Union[tuple(options)], path)  # noqa: UP007 - made at run time
            with suppress(AttributeError):  # only pydantic knows which fields were set
                converted.model_fields_set.difference_update(_unset_names(note, outline))
            return converted
        if not model_class(origin_of(annotation)).can_be_blank:
            return build(plain, annotation, path) if self.is_raw_input else validate_unchanged(annotation, plain, path)

        self._depth += 1
        try:
            instance = _InstanceReader(self, note, plain, annotation, path).restore()
        finally:
            self._depth -= 1
        if is_outermost and not self.is_trusted:  # this validates the instances inside it too
            return validate_like(instance, annotation, plain, path)
        return instance


class _InstanceReader:
    """Restores one instance of a class that was recognised. That class may have changed since it was written."""

    def __init__(self, reader: _Reader, note: Model, plain: Any, annotation: Any, path: str) -> None:
        self._reader = reader
        self._note = note
        self._plain = plain
        self._annotation = annotation
        self._path = path
        self._outline = reader.outlines[note.outline]
        """The class as the writer had it."""
        self._model: ModelClass = model_class(origin_of(annotation))
        """The class as it is now."""
        is_bare_class = annotation is self._model.cls  # and not one with type arguments, such as `Page[Order]`
        self._types = self._model.types if is_bare_class else self._model.field_types(annotation)
        self._copy: Any = _MISSING
        """The result of `_validated_copy`, once it was needed."""

        # An attribute that only the class can make, such as a lock or the state of an ORM, may refer to its instance.
        # It cannot move to a blank instance then, so the stored fields are written over those of the validated copy.
        has_derived_attribute = reader.is_trusted and Derived() in note.attributes.values()
        self._instance = self._validated_copy() if has_derived_attribute else self._model.blank()
        reader.instances[note.number] = self._instance  # before its fields are read, since they may refer back to it

    def restore(self) -> Any:
        """Fill the instance with its fields, its extras and its attributes, and return it."""
        model = self._model
        stored_fields = zip(self._outline.fields, self._note.fields, strict=True)
        stored = {field.name: (field, note) for field, note in stored_fields}
        for name in model.fields:
            value = self._read_field(*stored[name]) if name in stored else self._make_new_field(name)
            if value is not _MISSING:
                model.set_field(self._instance, name, value)

        if model.allows_extras:
            plain_by_key = self._plain if type(self._plain) is dict else {}
            for key in self._note.extras:
                has_become_field = key in model.fields and key not in stored
                if not has_become_field:
                    self._restore_extra(key, plain_by_key.get(key))
        if model.is_pydantic:
            self._instance.model_fields_set.difference_update(_unset_names(self._note, self._outline))
        if self._reader.is_trusted:  # no check covers private attributes, so no other sender may set them
            self._restore_attributes()
        return self._instance

    # Fields

    def _read_field(self, field: Field, note: TypeNote) -> Any:
        """Return the value of a field that the writer's class had too.

        If the plain form lacks it and the notes cannot give it, it is made as if the class had gained it since.
        """
        try:
            value = self._stored_value(field, note)
        except Misfit as misfit:
            was_not_stored = isinstance(misfit, _NotStored) or isinstance(note, Derived)
            is_excluded = notes.part_of(self._plain, field) is None
            if not (was_not_stored and is_excluded):
                raise
            try:
                return self._make_new_field(field.name)
            except Misfit:
                raise _NotStored(misfit.path, f"{misfit.reason}, and the excluded field has no default") from None
        if self._model.is_pydantic:
            self._instance.model_fields_set.add(field.name)  # `restore` takes out those that were unset
        return value

    def _stored_value(self, field: Field, note: TypeNote) -> Any:
        """Return what was stored for a field, converted if it does not fit the field as it is declared now."""
        name = field.name
        annotation = self._types.get(name, Any)
        part = notes.part_of(self._plain, field)
        # A validator may have returned anything, so a value that has passed this very declaration need not fit it.
        has_passed_declaration = self._model.validates and field.declaration == self._model.fields[name].declaration
        is_mistyped = has_passed_declaration and (self._note.number, name) in self._reader.mistyped

        # Most fields equal their plain form.
        if note is None and not is_mistyped and (has_passed_declaration or type(part) is annotation):
            return part
        path = f"{self._path}.{name}"
        if isinstance(note, Absent):
            return _MISSING
        if isinstance(note, Derived):
            return self._field_of_copy(field, path)

        instances_before = len(self._reader.instances)
        value, is_exact = self._reader.read_and_judge(note, part, annotation, path)

        # The value got into the field without validation, as through `model_copy`. It gets its type now, if it can.
        if is_mistyped:
            with suppress(Misfit, ValueInvalid):
                validated = self._validate_field(field, value)
                if conforms(validated, annotation):
                    # The copy has validated any instances in the value a second time, so convert only around those.
                    holds_instances = len(self._reader.instances) > instances_before
                    return build(value, annotation, path) if holds_instances else validated

        # The annotation does not name the class of some part, but a hook or a default of the model may know it.
        model_may_make_it = self._reader.is_raw_input or (part is not None and self._model.has_hooks)
        if not is_exact and model_may_make_it:
            with suppress(Misfit):
                return self._field_of_copy(field, path)

        if has_passed_declaration or value is msgspec.UNSET:
            return value
        is_default_of_none = value is None and self._model.default(name) is None  # as in `name: str = None`
        if is_default_of_none or conforms(value, annotation):
            return value
        # The value does not fit, as after a deploy has changed the field's type.
        return self._validate_field(field, value) if self._model.validates else build(value, annotation, path)

    def _make_new_field(self, name: str) -> Any:
        """Return the value of a field that the class has gained since.

        Validation comes before the default, because the class may compute the field, or read it under an earlier name.
        """
        try:
            validated = self._validated_copy()
        except Misfit:
            if (default := self._model.default(name)) is _MISSING:
                raise
            return default
        if self._model.is_pydantic and name in validated.model_fields_set:
            self._instance.model_fields_set.add(name)
        return getattr(validated, name, _MISSING)

    # Extras and attributes

    def _restore_extra(self, key: str, part: Any) -> None:
        """Restore an item that a pydantic model has kept although it has no field for it."""
        note = self._note.extras[key]
        path = f"{self._path}.{key}"
        if isinstance(note, Derived):
            value = self._validated_copy().__pydantic_extra__[key]
            self._check_unchanged(Field(name=key, alias="", declaration=0), path)
        else:
            # A model may declare the type of its extras, as `__pydantic_extra__: dict[str, date]`.
            type_arguments = get_args(self._types.get("__pydantic_extra__"))
            annotation = type_arguments[-1] if type_arguments else Any
            value, _ = self._reader.read_and_judge(note, part, annotation, path)
        self._instance.__pydantic_extra__[key] = value
        self._instance.model_fields_set.add(key)

    def _restore_attributes(self) -> None:
        """Restore what the instance held besides its fields. That is only in the notes, and never in the plain form."""
        model = self._model
        attributes = {}
        for name, note in self._note.attributes.items():
            annotation = self._types.get(name, Any)
            value, is_exact = self._reader.read_and_judge(note, None, annotation, f"{self._path}.{name}")
            if is_exact:
                attributes[name] = value

        some_are_lost = len(attributes) < len(self._note.attributes)
        has_other_code = self._outline.checks != model.outline.checks
        if some_are_lost:
            attributes = model.attributes(self._validated_copy()) | attributes
        elif has_other_code:  # it may set further attributes, but the instance is not refused for lack of them
            with suppress(Misfit):
                attributes = model.attributes(self._validated_copy()) | attributes

        for name, value in attributes.items():
            if name not in model.fields:  # a deploy may have made it a field
                model.set_field(self._instance, name, value)

    # What only the class can make

    def _validated_copy(self) -> Any:
        """The instance that the class makes of the plain form. Only the parts that notes cannot give are taken."""
        if self._copy is _MISSING:
            self._copy = self._validate(self._plain)
        return self._copy

    def _field_of_copy(self, field: Field, path: str) -> Any:
        """Return a field of the validated copy, provided that validation has not changed its plain form."""
        value = getattr(self._validated_copy(), field.name)
        self._check_unchanged(field, path)
        return value

    def _check_unchanged(self, field: Field, path: str) -> None:
        """Raise `Misfit` if a second validation gives this field another plain form than the stored one."""
        part = notes.part_of(self._plain, field)
        was_validated_before = part is not None and not self._reader.is_raw_input
        if was_validated_before and part != notes.part_of(self._plain_form_after_validation, field):
            raise Misfit(path, "it can be restored only by validating it again, and that changes it")

    @cached_property
    def _plain_form_after_validation(self) -> Any:
        """It comes from a further instance, since serializing may use up an iterator in the validated copy."""
        return to_plain(self._validate(self._plain), self._path)

    def _validate_field(self, field: Field, value: Any) -> Any:
        """Return what validation makes of a field's value."""
        is_excluded = type(self._plain) is dict and notes.part_of(self._plain, field) is None
        if not is_excluded:
            return getattr(self._validated_copy(), field.name)
        # The validated copy has not seen this value, so validate a plain form that holds it.
        key = field.name if field.name in self._plain else field.alias or field.name
        completed = self._plain | {key: to_plain(value, self._path, in_model=True)}
        return getattr(self._validate(completed), field.name)

    def _validate(self, plain: Any) -> Any:
        """Make a new instance of a plain form, with all the checks of its class."""
        given = copy.deepcopy(plain)  # a validator may change what it gets
        if self._reader.is_raw_input:
            return build(given, self._annotation, self._path)
        # The class may require a field that its plain form excludes. Such a field is stored in an `Own` note.
        for field, note in zip(self._outline.fields, self._note.fields, strict=True):
            if isinstance(note, Own) and type(given) is dict and given.keys().isdisjoint({field.name, field.alias}):
                given[field.alias or field.name] = copy.deepcopy(note.plain)
        return build(given, self._annotation, self._path)


def _unset_names(note: Model, outline: Outline) -> set[str]:
    """The fields and extras that pydantic did not count as set. `Model.unset` has a bit for each, in this order."""
    names = [*(field.name for field in outline.fields), *note.extras]
    return {name for index, name in enumerate(names) if note.unset >> index & 1}
