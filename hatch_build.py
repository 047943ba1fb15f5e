"""Build hook: stamps a distribution with its origin, and keeps an editable install from copying the packages."""

from __future__ import annotations

import json
import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class BuildHook(BuildHookInterface):
    """Adjusts the files that `force-include` of pyproject.toml adds."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """An editable install takes the packages from the checkout; other builds get the stamp of `_origin.py`."""
        self._scratch = tempfile.TemporaryDirectory()
        if version == "editable":
            build_data["force_include_editable"] = {"splitbrain/old-names.pth": "splitbrain-old-names.pth"}
            return
        package = Path(self.root) / "splitbrain"
        module = runpy.run_path(str(package / "_origin.py"))
        if not (package / module["STAMP"]).exists():  # a source archive has it already
            stamp = Path(self._scratch.name) / module["STAMP"]
            stamp.write_text(json.dumps(module["origin"](package)._asdict()), encoding="utf-8")
            build_data["force_include"][str(stamp)] = f"splitbrain/{stamp.name}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002
        """Remove the temporary stamp."""
        self._scratch.cleanup()
