"""Lets PyYAML write a subclass of `str` as a string. Importing PyYAML for that would slow down every command."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType

_MODULE = "yaml.representer"


def represent_as_string(cls: type[str]) -> None:
    """Register the class with PyYAML: now if that is loaded, or else when it is imported."""

    def register(module: ModuleType) -> None:
        for representer in module.SafeRepresenter, module.Representer:
            representer.add_multi_representer(cls, lambda dumper, value: dumper.represent_str(str(value)))

    class Loader(SourceFileLoader):
        def exec_module(self, module: ModuleType) -> None:
            super().exec_module(module)
            register(module)

    class Finder:
        def find_spec(
            self, name: str, path: Sequence[str] | None, _target: object = None
        ) -> ModuleSpec | None:
            spec = PathFinder.find_spec(name, path) if name == _MODULE else None
            if spec is None or not isinstance(spec.loader, SourceFileLoader):
                return None
            spec.loader = Loader(name, spec.loader.path)
            return spec

    if _MODULE in sys.modules:
        register(sys.modules[_MODULE])
    else:
        sys.meta_path.insert(0, Finder())
