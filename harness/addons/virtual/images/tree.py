"""An unpacked image: its paths as a container resolves them, its users, and the owners of its files."""

from __future__ import annotations

import contextlib
import os
import struct
from pathlib import Path, PurePosixPath
from typing import NamedTuple

#: Only root can `chown`, so a file's owner is stored in this extended attribute instead. The tracer, which runs the
#: container's programs, shows them that owner (`nemesis/linux/tracer/owners.c`).
OWNER_ATTRIBUTE = "user.splitbrain.owner"
LINKS_MAX = 40
ACCOUNTS_BYTES_MAX = 16 << 20  # how much of /etc/passwd or /etc/group is read
ID_MAX = 2**32 - 2  # the highest valid user or group ID
# The columns of /etc/passwd and /etc/group. Both files have the name and the ID in the same columns.
_NAME, _ID = 0, 2
_PRIMARY_GROUP, _HOME = 3, 5  # of /etc/passwd
_MEMBERS = 3  # of /etc/group


class Account(NamedTuple):
    """The IDs and the home directory of a container's user."""

    user: int
    group: int
    groups: tuple[int, ...] = ()
    home: str = "/"

    @property
    def identity(self) -> tuple[int, ...]:
        """The IDs of the user, its group, and its supplementary groups, which as in Docker include its group."""
        return self.user, self.group, *dict.fromkeys((self.group, *self.groups))


def set_owner(path: Path, user: int, group: int) -> None:
    """Record the owner of a regular file or a directory."""
    os.setxattr(path, OWNER_ATTRIBUTE, struct.pack("=II", user, group), follow_symlinks=False)


def make_directory(path: Path, mode: int = 0o755) -> None:
    """Create a directory that belongs to a container's root, with a mode that no umask changes."""
    path.mkdir(parents=True)
    set_owner(path, 0, 0)
    path.chmod(mode)


def resolve(root: Path, path: str) -> Path:
    """Return the file that a path means in a container with this root. No link and no `..` leads outside."""
    # A stack of the components that remain, with the next one on top. A link pushes those of its target.
    pending = list(reversed(path.split("/")))
    current, links = root, 0
    while pending:
        name = pending.pop()
        if name == "..":
            current = current if current == root else current.parent
        elif os.path.islink(current / name) and name not in ("", "."):  # noqa: PTH114 - a long name must not raise
            if (links := links + 1) > LINKS_MAX:
                raise OSError(f"{path} has too many symbolic links")
            target = os.readlink(current / name)  # noqa: PTH115 - as text
            pending += reversed(target.split("/"))
            current = root if PurePosixPath(target).is_absolute() else current
        else:
            current /= name
    return current


def find_account(root: Path, name: str) -> Account:
    """Look up `USER[:GROUP]` as Docker does, where each is a name or a number; or raise `LookupError`."""
    user, _, group = name.partition(":")
    user = user or "0"
    entry = next((row for row in _read_accounts(root, "passwd", 6) if user in (row[_NAME], row[_ID])), None)
    if entry is None and not _is_id(user):
        raise LookupError(f"no user {user}")
    # A numeric user needs no entry: it gets group 0 and the home /.
    entry = entry or ["", "", user, "0", "", "/"]
    groups = _read_accounts(root, "group", 4)
    if group:
        return Account(int(entry[_ID]), find_group(root, group), (), entry[_HOME])
    login = entry[_NAME]
    supplementary = tuple(int(row[_ID]) for row in groups if login and login in row[_MEMBERS].split(","))
    primary = int(entry[_PRIMARY_GROUP]) if _is_id(entry[_PRIMARY_GROUP]) else 0
    return Account(int(entry[_ID]), primary, supplementary, entry[_HOME])


def find_group(root: Path, group: str) -> int:
    """Look up a group by its name or number, or raise `LookupError`."""
    group_id = (
        group
        if _is_id(group)
        else next((row[_ID] for row in _read_accounts(root, "group", 4) if row[_NAME] == group), "")
    )
    if not group_id:
        raise LookupError(f"no group {group}")
    return int(group_id)


def _is_id(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= 10 and int(text) <= ID_MAX


def _read_accounts(root: Path, name: str, fields: int) -> list[list[str]]:
    """Return the rows of /etc/passwd or /etc/group that have a valid ID and at least this many fields."""
    with contextlib.suppress(OSError), resolve(root, f"/etc/{name}").open(errors="replace") as file:
        rows = (line.split(":") for line in file.read(ACCOUNTS_BYTES_MAX).splitlines())
        return [row for row in rows if len(row) >= fields and _is_id(row[_ID])]
    return []
