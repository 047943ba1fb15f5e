"""What a member of etcd holds: at its own revision, and at one of which all members tell."""

import pytest

from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.systems.adapters import etcd
from splitbrain.harness.systems.adapters.http import BadStatus

NODE = Node("n1", "127.0.0.1", "", {"n1": "127.0.0.1"})


def digests(monkeypatch, now, compacted=0):
    def all_keys(_gateway, revision=0):
        if 0 < revision <= compacted:
            raise BadStatus(400, b"required revision has been compacted")
        return revision or now, {"x": f"as of {revision or now}"}

    monkeypatch.setattr(etcd, "all_keys", all_keys)
    return list(etcd.Etcd().digests(NODE).items())


@pytest.mark.parametrize(
    ("now", "compacted", "told"),
    [(30, 0, [30]), (50, 0, [50]), (149, 0, [149, 100]), (149, 120, [149])],
    ids=["young", "just there", "later", "compacted"],
)
def test_each_revision_is_told_with_what_was_held_there(monkeypatch, now, compacted, told):
    assert digests(monkeypatch, now, compacted) == [(at, {"x": f"as of {at}"}) for at in told]
