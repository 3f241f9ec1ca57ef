"""Raises the timeouts of ``tests/timeouts.toml`` in a child process, when it imports their module.

Python imports this file at its start, because ``tests/timeouts.py`` puts the directory into PYTHONPATH.
"""

import os
import sys
from importlib.machinery import PathFinder

VARIABLE = "RAISED_TEST_TIMEOUTS"
SHORTEST_S = 30


def raised(module, name):
    """The arguments for ``setattr`` that raise a constant, or the default of ``function.parameter``."""
    *path, name = name.split(".")
    value = SHORTEST_S * 1000 if name.lower().endswith("_ms") else SHORTEST_S
    if not path:
        return module, name, type(getattr(module, name))(value)
    function = module
    for part in path:
        function = getattr(function, part)
    if name in (function.__kwdefaults__ or ()):
        return function, "__kwdefaults__", function.__kwdefaults__ | {name: type(function.__kwdefaults__[name])(value)}
    defaults = list(function.__defaults__)
    defaults[function.__code__.co_varnames.index(name) - function.__code__.co_argcount] = value
    return function, "__defaults__", tuple(defaults)


class RaisingFinder:
    def __init__(self, timeouts):
        self.names = {}
        for timeout in timeouts:
            module, name = timeout.split(":")
            self.names.setdefault(f"corral.{module}", []).append(name)

    def find_spec(self, name, path, _target=None):
        spec = PathFinder.find_spec(name, path) if name in self.names else None
        if spec is not None:
            execute = spec.loader.exec_module

            def execute_and_raise(module):
                execute(module)
                for timeout in self.names[name]:
                    setattr(*raised(module, timeout))

            spec.loader.exec_module = execute_and_raise
        return spec


if __name__ == "sitecustomize":
    sys.meta_path.insert(0, RaisingFinder(os.environ.get(VARIABLE, "").split()))
