"""Build hook: compiles the kernels of the checkers, and stamps a distribution with its origin."""

from __future__ import annotations

import contextlib
import json
import os
import runpy
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from packaging.tags import platform_tags

#: With this variable set, a failed compilation fails the build, instead of giving a wheel that is slower.
REQUIRED = "SPLITBRAIN_REQUIRE_COMPILED"
COMPILE_TIMEOUT_S = 1200


class BuildHook(BuildHookInterface):
    """Adjusts the files that `force-include` of pyproject.toml adds."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """An editable install takes the packages from the checkout; other builds get the stamp of `_origin.py`."""
        self._scratch = tempfile.TemporaryDirectory()
        extension = self._extension(build_data) if self.target_name == "wheel" else {}
        if version == "editable":
            startup = {"splitbrain/old-names.pth": "splitbrain-old-names.pth"}
            build_data["force_include_editable"] = startup | extension
            return
        build_data["force_include"] |= extension
        package = Path(self.root) / "splitbrain"
        module = runpy.run_path(str(package / "_origin.py"))
        if not (package / module["STAMP"]).exists():  # a source archive has it already
            stamp = Path(self._scratch.name) / module["STAMP"]
            stamp.write_text(json.dumps(module["origin"](package)._asdict()), encoding="utf-8")
            build_data["force_include"][str(stamp)] = f"splitbrain/{stamp.name}"

    def _extension(self, build_data: dict[str, Any]) -> dict[str, str]:
        """Compile the kernels and tag the wheel; return the file to add, or nothing if they cannot be compiled."""
        folder = Path(self.root) / "checkers" / "compiled"
        package = runpy.run_path(str(folder / "__init__.py"))
        if any(map(os.environ.get, package["SWITCHES"])):
            return {}
        is_stable = runpy.run_path(str(folder / "build.py"))["HAS_STABLE_ABI"]
        abi = "abi3" if is_stable else sysconfig.get_config_var("SOABI")
        # Kept for the next build of the same sources, such as a second environment's.
        kept = (
            Path(self.root)
            / "build"
            / "kernels"
            / f"{package['source_digest'](folder)}-{abi}-{next(platform_tags())}"
        )
        file = next(kept.glob(f"{package['EXTENSION']}.*"), None) or self._compile(folder, kept)
        if file is None:
            return {}
        build_data["pure_python"] = False
        if is_stable:
            build_data["tag"] = f"cp311-abi3-{sysconfig.get_platform().replace('-', '_').replace('.', '_')}"
        else:
            build_data["infer_tag"] = True
        return {str(file): file.name}

    def _compile(self, folder: Path, kept: Path) -> Path | None:
        target = Path(self._scratch.name) / "kernels"
        command = [sys.executable, "-P", str(folder / "build.py"), str(target)]
        try:
            subprocess.run(command, check=True, timeout=COMPILE_TIMEOUT_S)  # noqa: S603
        except subprocess.SubprocessError:
            if os.environ.get(REQUIRED):
                raise
            self.app.display_warning(
                "splitbrain: the kernels could not be compiled, so checks will be slower"
            )
            return None
        (file,) = target.iterdir()
        with contextlib.suppress(OSError):  # a checkout may be read-only
            shutil.rmtree(kept.parent, ignore_errors=True)
            partial = shutil.copytree(target, kept.with_name(f"partial-{os.getpid()}"))
            Path(partial).rename(kept)
        return file

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002
        """Remove the temporary stamp."""
        self._scratch.cleanup()
