"""Hides the differences between DB-API drivers: placeholders, cursors, transactions, and missing timeouts.

DB-API (PEP 249) is the interface of Python's SQL drivers. Throughout, `db` is a connection of any such driver. Its
`paramstyle` names the placeholders that it expects for values; that of `?` is `qmark`.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import re
import socket
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

#: For each `paramstyle` but `qmark`, the placeholder of the value with a given number.
_PLACEHOLDERS = {"format": "%s", "pyformat": "%s", "numeric": ":{}", "named": ":v{}"}
#: Matches a `?`, or a part of a statement in which a `?` is only text. A doubled quote reads as two adjacent texts.
_TEXT_OR_PLACEHOLDER = r"""(?sx)
    (?<!\w)[eE]'(?:[^'\\]|\\.|'')*'             # PostgreSQL's text with escapes
    | '(?:{character})*' | "[^"]*" | `[^`]*`    # a text, or a quoted name
    | (?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?\1      # PostgreSQL's $tag$text$tag$
    | --[^\n]* | /\*.*?\*/                      # a comment
    | \?
"""
_STANDARD_PARTS = re.compile(_TEXT_OR_PLACEHOLDER.format(character="[^']"))
#: In MySQL, a backslash escapes a quote in every text.
_MYSQL_PARTS = re.compile(_TEXT_OR_PLACEHOLDER.format(character=r"[^'\\]|\\."))
#: Matches a statement that returns no rows.
_WITHOUT_RESULT = re.compile(
    r"(?is)\s*(create|insert|replace|upsert|merge|update|delete|set|begin|start|commit|rollback)\b"
    r"(?!.*\breturning\b)"
)
#: The isolation levels, from the weakest to the strongest.
LEVELS = ("read uncommitted", "read committed", "repeatable read", "serializable")
#: The same, by the numbers that the driver psycopg2 has for them.
_PSYCOPG2_LEVELS = {4: "read uncommitted", 1: "read committed", 2: "repeatable read", 3: "serializable"}
#: A BEGIN without any options, or an empty text.
_PLAIN_BEGIN = re.compile(r"(?i)\s*(begin|begin work|(begin|start) transaction|)[\s;]*")
_MYSQL_DEADLOCK = 1213


def execute(db: Any, statement: str, values: Sequence[Any] = (), *, is_embedded: bool = False) -> Any:
    """Run a statement that has `?` for each value, and return its cursor.

    `is_embedded` says that the database runs inside this process, as DuckDB does.
    """
    style = getattr(driver_of(type(db)), "paramstyle", "qmark")  # type: ignore[arg-type]
    arguments = _in_style(style, statement, tuple(values), is_mysql="mysql" in _driver_name(db).lower())
    if _needs_direct_execute(db, is_embedded=is_embedded):
        return db.execute(*arguments)
    cursor = db.cursor()
    cursor.execute(*arguments)
    return cursor


def _needs_direct_execute(db: Any, *, is_embedded: bool) -> bool:
    """Whether to use the connection's own `execute`. A cursor is better, since only that is in DB-API."""
    if not hasattr(db, "execute"):
        return False
    if not hasattr(db, "cursor"):
        return True
    # Here `cursor` may open another connection, as it does in DuckDB, whose connections have `fetchall`.
    return is_embedded or hasattr(db, "fetchall")


def rows_of(cursor: Any, statement: str) -> list[Any]:
    """Return the rows of a statement. Many drivers raise if asked for those of a statement without a result."""
    try:
        has_result = getattr(cursor, "description", ()) is not None
    except NotImplementedError:
        has_result = not _WITHOUT_RESULT.match(statement)
    return list(cursor.fetchall()) if has_result else []


def _in_style(
    style: str, statement: str, values: tuple[Any, ...], *, is_mysql: bool = False
) -> tuple[Any, ...]:
    """Return the arguments of `execute` for a driver with this `paramstyle`.

    >>> _in_style("pyformat", "a % ?", (1,)), _in_style("named", "? + ?", (1, 2)), _in_style("format", "a % b", ())
    (('a %% %s', (1,)), (':v1 + :v2', {'v1': 1, 'v2': 2}), ('a % b',))
    """
    if style not in _PLACEHOLDERS:  # the driver takes `?`
        return statement, values
    if not values:  # without a second argument, a driver looks for no placeholders
        return (statement,)
    if style in ("format", "pyformat"):  # a literal % must not be taken for a placeholder
        statement = statement.replace("%", "%%")
    numbers = itertools.count(1)

    def translate(part: re.Match[str]) -> str:
        return _PLACEHOLDERS[style].format(next(numbers)) if part[0] == "?" else part[0]

    parts = _MYSQL_PARTS if is_mysql else _STANDARD_PARTS
    statement = parts.sub(translate, statement)
    if style == "named":
        return statement, {f"v{number}": value for number, value in enumerate(values, start=1)}
    return statement, values


@functools.cache
def driver_of(connection_class: type) -> Any:
    """Return the module that declares the `paramstyle` of a connection; None if there is none."""
    for base in connection_class.__mro__:
        name = base.__module__
        while name:  # try pymysql.connections, and then its parent pymysql
            module = sys.modules.get(name)
            if hasattr(module, "paramstyle"):
                return module
            name = name.rpartition(".")[0]
    return None


def is_duplicate_key(error: Exception) -> bool:
    """Return whether an insert has violated a constraint, by the name of DB-API's class, its SQLSTATE or its text."""
    return (
        any(base.__name__ == "IntegrityError" for base in type(error).__mro__)
        or sqlstate(error) == "23505"  # a unique violation
        or "duplicate key" in str(error).lower()
    )


def sqlstate(error: Exception) -> object:
    """Return the SQLSTATE of an error, its standard five-character code; None if the driver does not report it."""
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)


def is_lock_conflict(error: Exception) -> bool:
    """Return whether this is a deadlock of MySQL or a busy SQLite, whose drivers may report no SQLSTATE."""
    is_deadlock = "mysql" in type(error).__module__.lower() and error.args[:1] == (_MYSQL_DEADLOCK,)
    return is_deadlock or getattr(error, "sqlite_errorname", "").startswith("SQLITE_BUSY")


def columns_of(row: Any) -> Any:
    """Return the values of a row, also if the connection returns rows as dictionaries."""
    return tuple(row.values()) if isinstance(row, Mapping) else row


def _autocommit(db: Any) -> object:
    """Return True or False if the driver reports its autocommit mode, and anything else if it does not."""
    if hasattr(db, "get_autocommit"):  # in PyMySQL, `autocommit` is the method that sets it
        return db.get_autocommit()
    return getattr(db, "autocommit", None)


def is_autocommit(db: Any) -> bool:
    """Return whether a connection is known to commit each statement by itself."""
    return _autocommit(db) is True


def begins_by_itself(db: Any) -> bool:
    """Return whether a driver is known to start transactions. It must then end them too, or it would lose track."""
    return _autocommit(db) is False


def level_in(text: object) -> str:
    """Return the isolation level that a text names, or "".

    >>> level_in("REPEATABLE-READ"), level_in("BEGIN ISOLATION LEVEL SERIALIZABLE"), level_in(None)
    ('repeatable read', 'serializable', '')
    """
    words = re.sub(r"[\W_]+", " ", str(text).lower())
    return next((level for level in LEVELS if level in words), "")


def level_of(db: Any) -> str:
    """Return the isolation level that a driver would put into its own BEGIN, or ""."""
    if _driver_name(db) == "psycopg2":
        return _PSYCOPG2_LEVELS.get(db.isolation_level, "")
    level = getattr(db, "isolation_level", None)  # in psycopg 3, a member of an enumeration
    return level_in(getattr(level, "name", ""))


def begin_statement(db: Any, begin: str) -> str:
    """Return the statement that starts a transaction with the driver's settings; "" if the driver sends it.

    `begin` is the statement that the adapter asks for. If it has options of its own, it is returned unchanged.
    """
    if not _PLAIN_BEGIN.fullmatch(begin):
        return begin
    if begins_by_itself(db):
        return ""
    level = level_of(db)
    if level:
        return f"BEGIN ISOLATION LEVEL {level.upper()}"
    if _driver_name(db) == "sqlite3":  # by itself it would begin only at the first write
        return f"BEGIN {db.isolation_level or ''}"
    return begin


def _driver_name(db: Any) -> str:
    """Return the name of a connection's package, such as `sqlite3`; "" if it is not known."""
    driver = driver_of(type(db))  # type: ignore[arg-type]
    module_name: str = getattr(driver, "__name__", "")
    return module_name.partition(".")[0]


@contextlib.contextmanager
def cut_after(db: Any, timeout_s: float) -> Iterator[None]:
    """Shut a connection's socket down if the block takes longer. A driver on libpq would wait for ever."""
    if not hasattr(db, "fileno"):
        yield
        return
    # Closing the copy leaves the driver's socket open. But a shutdown affects both, and so ends the driver's wait.
    with socket.socket(fileno=os.dup(db.fileno())) as copy:
        has_expired = threading.Event()

        def cut() -> None:
            has_expired.set()
            with contextlib.suppress(OSError):
                copy.shutdown(socket.SHUT_RDWR)

        timer = threading.Timer(timeout_s, cut)
        timer.start()
        try:
            yield
        except Exception as error:
            if has_expired.is_set():
                raise TimeoutError("the statement timed out") from error
            raise
        finally:
            timer.cancel()
            timer.join()
