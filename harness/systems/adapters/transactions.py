"""Transactions and bank transfers for a database with interactive transactions.

An adapter defines four methods, and the mixin derives the rest:

    class MyDb(Transactions, splitbrain.System):
        def transaction(self, db): ...        # a context manager that commits, or rolls back on an exception
        def read(self, db, key): ...
        def write(self, db, key, value): ...
        def add(self, db, key, element): ...  # appends to the list at the key

In the bank operations, `first` is the initial balance, which an account has until it is written.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Any


class Transactions:
    """A mixin that derives the workloads `append`, `wr`, `bank` and `set` from single-key statements."""

    def transaction(self, db: Any) -> AbstractContextManager[Any]:
        """Return a context manager for one transaction."""
        raise NotImplementedError

    def read(self, db: Any, key: str) -> Any:
        """Return the value of a key; None if it is absent."""
        raise NotImplementedError

    def write(self, db: Any, key: str, value: Any) -> None:
        """Insert or replace the value of a key."""
        raise NotImplementedError

    def add(self, db: Any, key: str, element: Any) -> None:
        """Append to the list at a key."""
        raise NotImplementedError

    def elements(self, db: Any, key: str) -> Any:
        return self.read(db, key)

    def txn(self, db: Any, _key: None, operations: Sequence[tuple[str, str, Any]]) -> list[Any]:
        """Run a transaction of `[f, key, value]` steps, where `f` is "r", "w" or "append"; fill in the values read."""
        with self.transaction(db):
            return [[f, key, self._perform_step(db, f, key, value)] for f, key, value in operations]

    def _perform_step(self, db: Any, f: str, key: str, value: Any) -> Any:
        if f == "r":
            return self.read(db, key)
        if f == "append":
            self.add(db, key, value)
        else:
            self.write(db, key, value)
        return value

    def transfer(self, db: Any, key: str, payer: int, payee: int, amount: int, first: int) -> bool:
        """Compute the new balances in the client, as applications do, so that weak isolation loses updates."""
        with self.transaction(db):
            payer_balance, payee_balance = (
                self._balance(db, key, account, first) for account in (payer, payee)
            )
            if payer_balance >= amount:
                self.write(db, f"{key}/{payer}", payer_balance - amount)
                self.write(db, f"{key}/{payee}", payee_balance + amount)
            return payer_balance >= amount

    def balances(self, db: Any, key: str, accounts: int, first: int) -> list[int]:
        with self.transaction(db):
            return [self._balance(db, key, account, first) for account in range(accounts)]

    def _balance(self, db: Any, key: str, account: int, initial_balance: int) -> int:
        balance = self.read(db, f"{key}/{account}")
        return initial_balance if balance is None else int(balance)
