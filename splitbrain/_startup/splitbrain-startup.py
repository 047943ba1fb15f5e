"""Import hooks that `splitbrain-old-names.pth` installs when Python starts. PYTEST_DONT_REWRITE.

Every program in the environment runs this, so it imports nothing that Python has not loaded already, and does nothing
until `splitbrain` or one of `OLD_NAMES` is imported. The wheel has this file as a top-level module; an editable install
has this folder on `sys.path`. The file's name is not an identifier, so it cannot hide a module of the user.
"""

# ruff: noqa: ARG003, PLC0415, PTH118, PTH119, PTH120 - see above

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec

# Subpackages of `splitbrain` that were top-level packages in early releases, and can still be imported as such.
OLD_NAMES = frozenset(("raft", "harness", "checkers", "nemesis"))


class OldNameFinder:
    """Passes imports from the four packages, under either of their names, to `splitbrain._compat.old_names`."""

    finds_old_names = (
        True  # `old_names` recognizes this finder by the attribute, to keep it first in `sys.meta_path`
    )

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> "ModuleSpec | None":
        """Return the spec for an old name, or None."""
        if name.removeprefix("splitbrain.").partition(".")[0] not in OLD_NAMES:
            return None
        try:
            from splitbrain._compat.old_names import FINDER
        except ImportError:  # another module named `splitbrain` hides ours
            return None
        return FINDER.find_spec(name, path, target)


class CheckoutFinder:
    """Finds `splitbrain`, and no other folder, in the checkout of an editable install."""

    file = os.path.join(os.path.dirname(os.path.dirname(__file__)), "__init__.py")

    @classmethod
    def find_spec(cls, name: str, path: object = None, target: object = None) -> "ModuleSpec | None":
        """Return the spec for `splitbrain`, or None."""
        if name != "splitbrain":
            return None
        from importlib.util import spec_from_file_location

        return spec_from_file_location(name, cls.file)


def install() -> None:
    """Install the hooks, once."""
    if OldNameFinder not in sys.meta_path:
        sys.meta_path.insert(0, OldNameFinder)
        if os.path.basename(os.path.dirname(__file__)) == "_startup":  # an editable install, not a wheel
            sys.meta_path.append(CheckoutFinder)
