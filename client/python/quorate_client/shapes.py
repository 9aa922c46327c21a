# Converts between JSON and the types of the module.
#
# JSON has no tuples and no dates. To find them, each value is converted together with its *shape*, a
# small description of the type that the module declares for it. A shape is one of these:
#
# - "any", "null", "boolean", "string", "float", "integer", "wide" (may exceed 2^53) or "date"
# - ["constant", STRING], or ["named", KEY] for an entry of `_ModuleTypes.shapes`
# - ["list", SHAPE], ["tuple", SHAPES] or ["union", SHAPES]
# - ["object", FIELDS], or ["object", FIELDS, SHAPE] if it can have other keys. Each field is
#   [NAME, SHAPE, IS_REQUIRED].

from __future__ import annotations

import datetime as _datetime
import json
from collections import abc
from typing import Any

from .dates import _date_of, _micros_of
from .errors import ADVICE, QuorateError
from .module_types import _ModuleTypes

#: The content of a function without arguments, and the default of a field that is not given.
ABSENT: Any = object()
#: The types of Python that each simple shape allows.
_SCALAR_TYPES: dict[str, tuple[type, ...]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "string": (str, _datetime.date),
    "float": (int, float),
    "integer": (int,),
    "wide": (int,),
}


def _parse(text: bytes) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        # The last argument says whether the command took effect.
        raise QuorateError("http", f"the response is not JSON: {text!r}", "unknown") from None


def _parse_result(types: _ModuleTypes, text: bytes, shape_name: str, returns: str | None) -> Any:
    return _decode_result(types, _parse(text), shape_name, returns)


def _decode_result(types: _ModuleTypes, value: Any, shape_name: str, returns: str | None) -> Any:
    """Converts a received value, and unwraps it from the variant `returns` if that is given.

    `shape_name` is a key such as "response/set". If that function has no shape of its own, the shape
    of all responses is used.
    """
    kind, _, _ = shape_name.partition("/")
    result = _decode(types, value, types.shapes.get(shape_name) or types.shapes.get(kind, "any"))
    if returns is None:
        return result
    # The module's results form one enum, and `returns` names the variant that this function must
    # return. In JSON, that is `{name: content}`, or only the name if the variant has no content.
    if result == returns:
        return None
    if isinstance(result, dict) and returns in result:
        return result[returns]
    message = f"expected `{returns}`, not {json.dumps(value)}{ADVICE}"
    raise QuorateError("other-module", message, "yes")


def _decode(types: _ModuleTypes, value: Any, shape: Any) -> Any:
    """Turns the values that the module declares as tuples or timestamps into tuples and dates."""
    shape = _select_shape(types, value, shape)
    if shape == "date" and isinstance(value, int):
        return _date_of(value)
    if isinstance(shape, str):
        return value
    if isinstance(value, dict):
        # A string is the same in each shape.
        return {
            key: item if type(item) is str else _decode(types, item, _inner_shape(shape, key))
            for key, item in value.items()
        }
    if isinstance(value, list):
        items = [_decode(types, item, _inner_shape(shape, index)) for index, item in enumerate(value)]
        return tuple(items) if shape[0] == "tuple" else items
    return value


def _encode_payload(types: _ModuleTypes, content: Any, shape_name: str) -> Any:
    """Returns the content of a command or query with its timestamps as numbers, and other dates as text."""
    if content is ABSENT:
        return content
    return _encode(types, content, types.shapes.get(shape_name, "any"))


def _encode(types: _ModuleTypes, value: Any, shape: Any) -> Any:
    shape = _select_shape(types, value, shape)
    if shape == "date":
        return _micros_of(value)
    if isinstance(value, _datetime.date):
        return value.isoformat()
    if isinstance(shape, str):
        return value
    if isinstance(value, dict):
        return {key: _encode(types, item, _inner_shape(shape, key)) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_encode(types, item, _inner_shape(shape, index)) for index, item in enumerate(value)]
    return value


def _select_shape(types: _ModuleTypes, value: Any, shape: Any) -> Any:
    """Follows names, and picks the variant of a union that describes `value` best."""
    if isinstance(shape, str):
        return shape
    if shape[0] == "named":
        return _select_shape(types, value, types.shapes[shape[1]])
    if shape[0] != "union":
        return shape
    _, variants = shape
    # Prefer a variant that knows all fields of the value. Otherwise allow unknown fields.
    for is_strict in (True, False):
        for variant in variants:
            if _fits(types, value, variant, is_strict=is_strict):
                return _select_shape(types, value, variant)
    return "any"


def _inner_shape(shape: Any, key: int | str) -> Any:
    """Returns the shape of an item of a list or tuple, or of a field of an object."""
    kind = shape[0]
    if kind == "list":
        return shape[1]
    if kind == "tuple":
        _, item_shapes = shape
        is_item = isinstance(key, int) and key < len(item_shapes)
        return item_shapes[key] if is_item else "any"
    if kind == "object":
        for name, field_shape, _ in shape[1]:
            if name == key:
                return field_shape
        if _has_other_keys(shape):
            return shape[2]
    return "any"


def _has_other_keys(object_shape: Any) -> bool:
    return len(object_shape) > 2


def _fits(types: _ModuleTypes, value: Any, shape: Any, *, is_strict: bool) -> bool:
    """Tells if `value` has the shape. Unless `is_strict`, it may also have unknown fields."""
    if shape == "any":
        return True
    if shape == "date":
        return isinstance(value, _datetime.datetime) or type(value) in (int, float)
    if isinstance(shape, str):
        # `isinstance` would take a `bool` for an `int`.
        return type(value) in _SCALAR_TYPES[shape]

    kind = shape[0]
    if kind == "constant":
        return bool(value == shape[1])
    if kind == "named":
        return _fits(types, value, types.shapes[shape[1]], is_strict=is_strict)
    if kind == "union":
        return any(_fits(types, value, variant, is_strict=is_strict) for variant in shape[1])
    if kind == "object":
        return isinstance(value, dict) and _fits_object(types, value, shape, is_strict=is_strict)
    return isinstance(value, (list, tuple)) and _fits_items(types, value, shape, is_strict=is_strict)


def _fits_items(types: _ModuleTypes, items: abc.Sequence[Any], shape: Any, *, is_strict: bool) -> bool:
    if shape[0] == "tuple" and len(items) != len(shape[1]):
        return False
    return all(
        _fits(types, item, _inner_shape(shape, index), is_strict=is_strict)
        for index, item in enumerate(items)
    )


def _fits_object(types: _ModuleTypes, value: dict[str, Any], shape: Any, *, is_strict: bool) -> bool:
    fields = shape[1]
    if any(is_required and name not in value for name, _, is_required in fields):
        return False
    # Check the known fields first. A variant's *tag*, the constant field that names it, is the first of
    # them, and rules out a wrong variant quickly.
    known_keys = [name for name, _, _ in fields if name in value]
    unknown_keys = list(value.keys() - known_keys)
    if unknown_keys and is_strict and not _has_other_keys(shape):
        return False
    return all(
        _fits(types, value[key], _inner_shape(shape, key), is_strict=is_strict)
        for key in known_keys + unknown_keys
    )


def _given(fields: dict[str, Any], nullable: abc.Container[str] = ()) -> dict[str, Any]:
    """Leaves out the optional fields that the caller has not given. Generated methods call this.

    `None` counts as not given, except for the fields in `nullable`.
    """
    return {
        name: value
        for name, value in fields.items()
        if value is not ABSENT and (value is not None or name in nullable)
    }
