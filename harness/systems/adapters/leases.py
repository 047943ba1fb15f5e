"""A mixin that derives the workload `lease` from a database's own leases or sessions.

    class MyDb(Leases, OneKey, splitbrain.System):
        def grant(self, db, ttl_ms): ...                   # a new lease; it may last longer, never shorter
        def put_with(self, db, key, value, lease): ...     # write a key that is deleted when the lease ends
        def keep_alive(self, db, lease): ...               # renew it; False if it has ended
        def revoke(self, db, lease): ...

Each lease gets a random name, which is the value of its key, so that a reader can identify the holder. A lease whose
request had an unknown outcome is left to expire.
"""

from __future__ import annotations

import uuid
import weakref
from typing import Any, ClassVar

from splitbrain.harness.definition.drivers.contract import Refused


class Leases:
    """A mixin that derives the workload `lease` from `grant`, `put_with`, `keep_alive`, `revoke` and `read`.

    A lease belongs to the connection that requested it.
    """

    #: The name and the lease that each connection holds.
    _held: ClassVar[weakref.WeakKeyDictionary[Any, tuple[str, Any]]] = weakref.WeakKeyDictionary()

    def grant(self, db: Any, ttl_ms: int) -> Any:
        """Create and return a lease that lasts at least `ttl_ms`."""
        raise NotImplementedError

    def put_with(self, db: Any, key: str, value: Any, lease: Any) -> None:
        """Write a key that is deleted when the lease ends."""
        raise NotImplementedError

    def keep_alive(self, db: Any, lease: Any) -> bool:
        """Renew the lease for its full TTL; return False if it has already ended."""
        raise NotImplementedError

    def revoke(self, db: Any, lease: Any) -> None:
        """Revoke the lease."""
        raise NotImplementedError

    def hold(self, db: Any, key: str, ttl_ms: int) -> str:
        """Grant a lease, write its random name to the key, and return that name."""
        try:
            lease = self.grant(db, ttl_ms)
        except Exception as error:
            raise Refused(f"no lease: {type(error).__name__}: {error}") from error
        name = uuid.uuid4().hex[:12]
        self.put_with(db, key, name, lease)
        self._held[db] = name, lease
        return name

    def renew(self, db: Any, _key: str) -> str | bool:
        """Renew this connection's lease, and return its name; False if there is none, or it has ended."""
        name, lease = self._held.get(db, ("", None))
        return name if name and self.keep_alive(db, lease) else False

    def drop(self, db: Any, _key: str) -> str | bool:
        """Revoke this connection's lease, and return its name; False if there is none."""
        name, lease = self._held.pop(db, ("", None))
        if name:
            self.revoke(db, lease)
        return name or False

    def holder(self, db: Any, key: str) -> Any:
        """Return the name of the lease that holds the key, or None."""
        return self.read(db, key)  # type: ignore[attr-defined]
