"""The tables in docs/limits.md and docs/raft-http.md agree with the constants."""

import pkgutil
import re
from pathlib import Path

import pytest

from splitbrain.raft import limits, memory, sessions
from splitbrain.raft.core import Options

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "limits.md").read_text(encoding="utf-8")
PAGE += (DOCS / "raft-http.md").read_text(encoding="utf-8").partition("## Limits")[2]
ROWS = [
    [cell.strip() for cell in line.split("|")[1:-1]] for line in PAGE.splitlines() if line.startswith("| ")
]
UNITS = {"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
#: The constant of each row, by the row's first words. A setting of the Raft store names itself instead.
CONSTANTS = {
    "size after decompression": "checkers.formats.unpack.TEXT_BYTES_MAX",
    "length of a line": "checkers.formats.unpack.LINE_BYTES_MAX",
    "nesting depth in a history": "checkers.formats.nesting.DEPTH_MAX",
    "digits of a process": "checkers.interpret.files.DIGITS_MAX",
    "distinct field names": "checkers.interpret.layout.FIELDS_MAX",
    "attempts to match": "checkers.etcd.replay.ATTEMPTS_MAX",
    "transactions multiplied by processes": "checkers.transactions.causal.CLOCK_ENTRIES_MAX",
    "keys in the ranges": "checkers.transactions.rows.RANGE_KEYS_MAX",
    "unpacked size": "checkers.formats.unpack.EXPANSION_FREE_BYTES",
    "compression ratio": "checkers.formats.unpack.EXPANSION_MAX",
    "members of an archive": "checkers.formats.archives.MEMBERS_MAX",
    "levels of folders": "checkers.formats.archives.FOLDER_DEPTH_MAX",
    "operations of a run": "harness.definition.config.table.OPERATIONS_MAX",
    "delayed events in --search": "harness.definition.config.table.LATE_MAX",
    "time limit, search time": "harness.definition.config.table.SCENARIO_S_MAX",
    "bytes of a file name": "harness.definition.config.table.FILE_NAME_BYTES_MAX",
    "plan": "harness.definition.plan.documents.PLAN_BYTES_MAX",
    "fault plan": "harness.definition.plan.documents.FAULT_PLAN_BYTES_MAX",
    "seconds by which": "harness.definition.plan.model.BEYOND_S_MAX",
    "entries that splitbrain": "checkers.plugins.user_state.RECORDS_MAX",
    "characters of a suite's": "harness.search.nightly.settings.SUITE_NAME_CHARS_MAX",
    "characters of the name": "harness.commands.init.NAME_CHARS_MAX",
    "output of an adapter's": "harness.definition.drivers.node_commands.OUTPUT_BYTES_MAX",
    "timeout of node.run": "harness.definition.drivers.node_commands.TIMEOUT_S_MAX",
    "runs for each starved": "harness.search.subjects.starved_runs.ONE_IN",
    "unsynced writes and the data": "nemesis.linux.fuse.journal.PENDING_BYTES_MAX",
    "files with unsynced": "nemesis.linux.fuse.journal.PENDING_FILES_MAX",
    "request line and headers": "raft.http1.HEAD_BYTES_MAX",
    "headers": "raft.http1.HEADERS_MAX",
    "body": "raft.http1.BODY_BYTES_MAX",
    "body of /members": "raft.http_admin.ADMIN_BODY_BYTES_MAX",
    "seconds to send": "raft.http1._HALF_CALL_S_MAX",
    "levels of nesting": "raft.http_calls.DEPTH_MAX",
    "conditions and operations": "raft.limits.OPERATIONS_MAX",
    "key that is written": "raft.limits.KEY_BYTES_MAX",
    "name of a client": "raft.limits.NAME_BYTES_MAX",
    "sequence number in /v1/request": "raft.limits.SEQ_MAX",
    "ttl_ms of a lease": "raft.api.TTL_MS_MAX",
    "wait_ms of a watch": "raft.http_calls.WATCH_WAIT_MS_MAX",
    "total size of the keys": "raft.limits.READ_BYTES_MAX",
    "keys that a request": "raft.limits.KEYS_MAX",
    "records of a range": "raft.kv.RANGE_MAX",
    "size of a range": "raft.keys.PAGE_BYTES_MAX",
    "cached replies above": "raft.sessions.REPLIES_BYTES_MAX",
    "keys and lease names": "raft.keys.EVENT_NAMES_BYTES_MAX",
    "connections": "raft.http1.CONNECTIONS_MAX",
    "unanswered requests": "raft.http1.REQUESTS_BYTES_MAX",
    "unsent responses": "raft.http1.RESPONSES_BYTES_MAX",
    "the settings snapshot_chunk_bytes": "raft.settings.MESSAGE_BYTES_MAX",
    "settings file of a server": "raft.settings.SETTINGS_BYTES_MAX",
}


def constant_of(limit):
    if setting := re.search(r"\(`(\w+_max)`\)$", limit):
        return f"Options.{setting[1]}"
    text = re.sub(r"\]\([^)]*\)|[\[`]", "", limit)
    beginnings = [words for words in CONSTANTS if text.startswith(words)]
    assert beginnings, f"add the constant of the row {limit!r} to CONSTANTS"
    return CONSTANTS[max(beginnings, key=len)]


VALUES = {constant_of(limit): value for limit, value, _ in ROWS if value not in ("", "value")}


@pytest.mark.parametrize(("constant", "value"), VALUES.items())
def test_a_row_has_the_value_of_its_constant(constant, value):
    owner, _, name = constant.rpartition(".")
    actual = getattr(Options() if owner == "Options" else pkgutil.resolve_name(f"splitbrain.{owner}"), name)
    number, _, unit = value.partition(" ")
    assert int(number.replace(",", "")) * UNITS[unit] == actual


def test_rows_and_constants_pair_up():
    assert set(CONSTANTS.values()) <= set(VALUES)
    assert len(VALUES) == sum(value not in ("", "value") for _, value, _ in ROWS)


def test_the_modules_in_the_table_have_no_other_public_limit():
    defined = set()
    for owner in {constant.rpartition(".")[0] for constant in VALUES} - {"Options"}:
        source = Path(pkgutil.resolve_name(f"splitbrain.{owner}").__file__).read_text(encoding="utf-8")
        defined |= {f"{owner}.{name}" for name in re.findall(r"^([A-Z]\w*_MAX) =", source, re.MULTILINE)}
    assert defined - set(VALUES) == {"raft.limits.PARSED_BYTES_MAX"}  # no client can observe it


def test_the_numbers_in_the_text():
    assert f"plus {limits.KEY_OVERHEAD_BYTES} bytes" in PAGE
    assert f"replies above {sessions.SMALL_REPLY_BYTES >> 10} KiB" in PAGE
    assert (memory.MEMORY_PER_STATE_BYTE, "a twelfth" in " ".join(PAGE.split())) == (12, True)
