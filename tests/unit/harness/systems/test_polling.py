"""Polls reuse a connection, and survive a restart of the node."""

import pytest

from splitbrain.harness.systems.adapters.polling import PollConnections


class Connection:
    def __init__(self, *_arguments):
        self.is_broken = self.is_closed = False

    def query(self):
        if self.is_broken:
            raise ConnectionResetError
        return self

    def close(self):
        self.is_closed = True


def test_a_connection_is_reused_until_it_fails():
    polls = PollConnections(Connection)
    first = polls.poll("a", 60, Connection.query)
    assert polls.poll("b", 60, Connection.query) is not first
    assert polls.poll("a", 60, Connection.query) is first
    first.is_broken = True
    assert polls.poll("a", 60, Connection.query) is not first
    assert first.is_closed


def test_a_poll_that_used_up_its_time_is_not_repeated():
    polls = PollConnections(Connection)
    polls.poll("a", 60, Connection.query).is_broken = True
    with pytest.raises(ConnectionResetError):
        polls.poll("a", 0, Connection.query)
