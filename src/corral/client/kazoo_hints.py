"""Makes a name or a call of kazoo fail with the spelling to use here. The texts are in ``kazoo_spellings``.

All of it is added at run time, so that type checkers and completion still show only Corral's interface.
"""

from __future__ import annotations

import inspect
import sys
import warnings
from functools import partial, update_wrapper, wraps
from opcode import opmap
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar, cast

from corral.client.kazoo_spellings import ATTRIBUTES, CALLS, NAMES, OPERATORS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_Class = TypeVar("_Class", bound=type)
_Function = TypeVar("_Function", bound="Callable[..., Any]")
_T = TypeVar("_T")

_AWAITED_STATES: Final = {
    "connected": ("CONNECTED", "CONNECTED_READ_ONLY"),
    "suspended": ("SUSPENDED",),
    "lost": ("LOST",),
    "closed": ("CLOSED",),
}
"""The methods of a client that wait for a state. In kazoo, ``connected`` is a property."""


def refuse_name(module: str, name: str) -> NoReturn:
    """Raise the error for a name that a module lacks. Called by the module's ``__getattr__``."""
    message = f"module {module!r} has no attribute {name!r}"
    if name not in NAMES:
        raise AttributeError(message)
    message += f". Instead of kazoo's {name}, use {NAMES[name]}"
    caller = sys._getframe(2)
    # ``from module import name`` would replace an AttributeError by its own message.
    is_import = caller.f_code.co_code[caller.f_lasti] == opmap["IMPORT_FROM"]
    raise ImportError(message, name=module) if is_import else AttributeError(message)


def warn_of_truth(message: str) -> None:
    """Warn of an object that is true, although kazoo's would be false. Called by its ``__bool__``.

    It is not an error, because a program may only want to tell the object from None.
    """
    is_twin = sys._getframe(2).f_globals.get("__name__", "").startswith("corral.sync.")
    warnings.warn(message, RuntimeWarning, stacklevel=4 if is_twin else 3)


def with_kazoo_hints(kind: _Class, original: type | None = None) -> _Class:
    """Add the hints to a class. A blocking twin gets those of its ``original``."""
    names = [each.__name__ for each in reversed((original or kind).__mro__)]
    added: dict[str, object] = {}
    if attributes := _merged(ATTRIBUTES, names):
        added["__getattr__"] = _missing_attribute(attributes)
    for name, (usage, spelling) in _merged(OPERATORS, names).items():
        added[name] = _missing_operator(usage, spelling)
    for name, spelling in _merged(CALLS, names).items():
        # The twin of the client inherits a constructor that always fails.
        if name in vars(kind) or name == "__init__":
            added[name] = _explained(getattr(kind, name), spelling)
    if kind.__name__ == "Client":
        added |= {name: _StateMethod(getattr(kind, name)) for name in _AWAITED_STATES}
    for name, member in added.items():
        setattr(kind, name, member)
    return kind


def with_call_hint(function: _Function) -> _Function:
    """Add the hint to a function."""
    return _explained(function, CALLS[function.__name__][function.__name__])


def _merged(table: Mapping[str, Mapping[str, _T]], classes: list[str]) -> dict[str, _T]:
    return {name: entry for each in classes for name, entry in table.get(each, {}).items()}


def _missing_attribute(spellings: Mapping[str, str]) -> Callable[[object, str], NoReturn]:
    def refuse(self: object, name: str) -> NoReturn:
        message = f"{type(self).__name__!r} object has no attribute {name!r}"
        if name in spellings:
            message += f". Instead of kazoo's {name}, use {spellings[name]}"
        raise AttributeError(message, name=name, obj=self)

    return refuse


def _missing_operator(usage: str, spelling: str) -> Callable[..., NoReturn]:
    def refuse(self: object, *arguments: object) -> NoReturn:
        raise TypeError(f"{type(self).__name__} does not support this. Instead of kazoo's {usage}, use {spelling}")

    return refuse


def _explained(function: _Function, spelling: str) -> _Function:
    """Wrap a function, so that the TypeError for arguments that do not fit its signature shows ``spelling``."""

    @wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        except TypeError as error:
            # An error from inside the function has a further frame.
            if error.__traceback__ is not None and error.__traceback__.tb_next is None:
                error.args = (f"{error}. Instead of kazoo's arguments, use {spelling}",)
            raise

    call.__kwdefaults__ = function.__kwdefaults__  # type: ignore[attr-defined]

    @wraps(function)
    async def call_and_wait(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    return cast("_Function", call_and_wait if inspect.iscoroutinefunction(function) else call)


class _StateMethod:
    """A method of the client that waits for a state. Without a call, it tells whether the client is in that state."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        update_wrapper(cast("Any", self), function)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        # mock.create_autospec takes only a function for a method. Its mock of anything else demands a further argument.
        return FunctionType

    def __getattr__(self, name: str) -> Any:
        return getattr(self._function, name)

    def __get__(self, client: object, kind: type | None = None) -> Callable[..., Any]:
        if client is None:
            return self._function
        bound = _BoundStateMethod(self._function, client)
        bound.__doc__ = self.__doc__
        return bound


class _BoundStateMethod(partial[Any]):
    @property
    def __self__(self) -> Any:
        return self.args[0]

    @property
    def __func__(self) -> Callable[..., Any]:
        return self.func

    def __bool__(self) -> bool:
        return self.__self__.state.name in _AWAITED_STATES[self.func.__name__]

    def __repr__(self) -> str:
        return repr(bool(self))

    def __eq__(self, other: object) -> bool:
        if isinstance(other, _BoundStateMethod):
            return (self.func, self.args) == (other.func, other.args)
        return bool(self) == other

    def __hash__(self) -> int:
        return hash(self.func)

    def __getattr__(self, name: str) -> Any:
        # A bound method has the attributes of its function, such as __name__.
        if name not in ("__name__", "__qualname__"):
            raise AttributeError(name)
        return getattr(self.func, name)
