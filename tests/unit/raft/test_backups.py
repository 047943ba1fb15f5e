"""A backup is whole or refused, and a restored store repeats no revision and no name."""

import pytest

from splitbrain.raft import backups
from splitbrain.raft.api import Compacted, Grant, Put, Request, Watch
from splitbrain.raft.core import Options
from splitbrain.raft.kv import KeyValue, encode_command

NOW_US = 1_800_000_000_000_000


def store_with(*commands):
    store = KeyValue()
    for seq, command in enumerate(commands, 1):
        store.apply(encode_command(Request("c", seq, command), 1))
    return store


BACKUP = b"".join(backups.encoded(store_with(Put("x", 1), Put("y", 2), Grant(1_000)).pieces(16)))


def test_every_cut_is_refused():
    for length in range(len(BACKUP)):
        with pytest.raises(backups.BadBackup):
            backups.decoded(BACKUP[:length])


def test_every_flipped_byte_is_refused():
    for position, byte in enumerate(BACKUP):
        with pytest.raises(backups.BadBackup):
            backups.decoded(BACKUP[:position] + bytes([byte ^ 1]) + BACKUP[position + 1 :])


def test_a_restored_store_has_the_keys_and_a_new_history(tmp_path):
    (tmp_path / "backup").write_bytes(BACKUP)
    restored = KeyValue()
    list(
        restored.load(
            backups.first_snapshot(backups.state_in(tmp_path / "backup", Options()), NOW_US), restored
        )
    )

    assert restored.value_of("y") == 2
    assert restored.events(Watch("x"), after=1_000) == Compacted(NOW_US)
    assert restored.apply(encode_command(Request("d", 1, Put("x", 3)))).revision == NOW_US + 1
    assert str(NOW_US + 1) in str(restored.apply(encode_command(Request("d", 2, Grant(1_000)), 1)).value)


@pytest.mark.parametrize("now_us", [1, 2**53])
def test_a_wrong_clock_gives_no_revision(now_us):
    with pytest.raises(backups.BadBackup, match="correct the clock"):
        backups.first_snapshot(store_with(Put("x", 1)), now_us)


def test_a_directory_without_a_log_is_no_source(tmp_path):
    with pytest.raises(backups.BadBackup, match="no data of this store"):
        backups.state_in(tmp_path, Options())
