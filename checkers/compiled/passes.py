"""Passes over transactions in columns: which versions there were, who had which, and whether a serial order fits.

A pass finds that something is wrong and where; the messages are made from the transactions themselves.

Theory of operation
    Transactions are numbered in the order of their calls, keys and *versions* in the order in which they occur. A
    version is what one write left of a key. After the versions stands one for each key that was there before all
    others. Of each key a *row* of versions is known to come first, in order: with lists those that the longest read
    shows, with registers none. The others are *free*: they come after the row, in an order that nobody saw.

    `serial` puts the transactions into an order. Next comes one that had begun before any other one that is left ended,
    that reads what is there, and that writes over nothing which is still to be read. Where nobody is left of whom that
    holds, it goes back and tries others. So it finds a strictly serial order if there is one, unless it takes too many
    steps; then somebody comes next for whom it is not the time. `replay` performs the order. Where all goes well the
    history is strictly serializable, and no graph need be built.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints, full

OK, INFO, FAIL = 0, 1, 2
READ, WRITE = 0, 1
INITIAL, NO_WRITER, ABSENT = -1, -2, -3
NOBODY = NO_WRITER  # its released name
NEVER = 1 << 60
FREE = 1 << 40
STUCK_MAX = 4000  # steps taken back before `serial` gives up a place


def line_up(
    status: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    op_size: Ints,
    elements: Ints,
    by: Ints,
    of: Ints,
    longest: Ints,
    place: Ints,
    row_start: Ints,
    row: Ints,
    odd: Ints,
) -> int:
    """The row of each key from its longest read: ``longest`` (-1 each), ``place`` (0), ``row_start`` and ``row``.

    A transaction is ``odd`` whose appends stand next to each other in another order than its own, or without one that
    came before.
    """
    for t in range(len(status)):
        if status[t] != OK:
            continue
        for op in range(op_start[t], op_start[t + 1]):
            if op_kind[op] == READ:
                key = op_key[op]
                if longest[key] < 0 or op_size[op] > op_size[longest[key]]:
                    longest[key] = op
    total = 0
    for key in range(len(longest)):
        row_start[key] = total
        op = longest[key]
        if op < 0:
            continue
        count = 0
        for at in range(op_at[op], op_at[op] + op_size[op]):
            version = elements[at]
            if version >= 0 and status[by[version]] != FAIL and place[version] == 0:
                count += 1
                place[version] = count
                row[total] = version
                if count > 1 and by[row[total - 1]] == by[version] and row[total - 1] > version:
                    odd[by[version]] = 1
                total += 1
    row_start[len(longest)] = total
    owner: Ints = full(len(longest), -1)
    missing: Ints = full(len(longest), 0)
    for version in range(len(by)):
        key = of[version]
        if owner[key] != by[version]:
            owner[key], missing[key] = by[version], 0
        if place[version] == 0:
            missing[key] = 1
        elif missing[key] == 1:
            odd[by[version]] = 1
    return total


def look_at_lists(
    status: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    op_size: Ints,
    elements: Ints,
    by: Ints,
    last: Ints,
    place: Ints,
    row_start: Ints,
    row: Ints,
    before: Ints,
    read: Ints,
    odd: Ints,
    observed: Ints,
    aside: Ints,
) -> int:
    """What each read of a list had: ``read`` (`ABSENT` each) is the version, the key's first one being the last.

    A transaction of which a read is not as it must be is ``odd``. A version in a list that does not fit the row is put
    ``aside``; whoever appended what another one read is ``observed``. ``before`` is room for a number for each
    operation.
    """
    keys, versions = len(row_start) - 1, len(by)
    mine: Ints = full(keys, -1)  # the last operation of this transaction on the key
    owner: Ints = full(keys, -1)
    known: Ints = full(keys, -1)  # the length of the list when it was read
    own: Ints = full(keys, 0)  # how many it has appended since
    count = 0
    for t in range(len(status)):
        for op in range(op_start[t], op_start[t + 1]):
            key = op_key[op]
            if owner[key] != t:
                owner[key], mine[key], known[key], own[key] = t, -1, -1, 0
            if op_kind[op] == WRITE:
                version = op_at[op]
                before[op] = mine[key]
                mine[key] = op
                own[key] += 1
                # Read before it was appended.
                if known[key] >= 0 and 0 < place[version] <= known[key]:
                    odd[t] = 1
                continue
            length, good = 0, True
            for at in range(op_at[op], op_at[op] + op_size[op]):
                version = elements[at]
                if version < 0 or status[by[version]] == FAIL:
                    odd[t] = 1
                    continue
                if by[version] != t:
                    observed[by[version]] = 1
                length += 1
                if place[version] != length:
                    good = False
            if not good:
                odd[t] = 1
                for at in range(op_at[op], op_at[op] + op_size[op]):
                    if elements[at] >= 0 and place[elements[at]] == 0:
                        aside[elements[at]] = 1
                known[key], own[key] = -1, 0
                continue
            if known[key] >= 0 and known[key] + own[key] != length:
                odd[t] = 1
            at = length
            appended = mine[key]
            for _ in range(own[key]):
                if at == 0 or place[op_at[appended]] != at:
                    odd[t] = 1
                    break
                at -= 1
                appended = before[appended]
            if known[key] < 0 or known[key] < length:
                known[key] = length
            own[key] = 0
            start = row_start[key]
            while length > 0 and by[row[start + length - 1]] == t:
                length -= 1
            if length == 0:
                read[op] = versions + key
            else:
                read[op] = row[start + length - 1]
                if last[read[op]] == 0:
                    odd[t] = 1
            count += 1
    return count


def look_at_registers(
    status: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    by: Ints,
    last: Ints,
    keys: int,
    read: Ints,
    odd: Ints,
    observed: Ints,
) -> int:
    """The same of registers, whose reads have one version; see `look_at_lists`."""
    versions = len(by)
    owner: Ints = full(keys, -1)
    wrote: Ints = full(keys, ABSENT)  # by this transaction
    had: Ints = full(keys, ABSENT)
    count = 0
    for t in range(len(status)):
        for op in range(op_start[t], op_start[t + 1]):
            key, version = op_key[op], op_at[op]
            if owner[key] != t:
                owner[key], wrote[key], had[key] = t, ABSENT, ABSENT
            if op_kind[op] == WRITE:
                wrote[key] = version
                had[key] = version
                continue
            if had[key] != ABSENT and had[key] != version:
                odd[t] = 1
            had[key] = version
            if version == NO_WRITER:
                odd[t] = 1
            elif version == INITIAL:
                read[op] = versions + key
                count += 1
            elif by[version] == t:
                if wrote[key] != version:
                    odd[t] = 1
            elif status[by[version]] == FAIL or last[version] == 0:
                odd[t] = 1
                observed[by[version]] = 1
            else:
                observed[by[version]] = 1
                read[op] = version
                count += 1
    return count


def happened(status: Ints, observed: Ints, there: Ints) -> int:
    """Which transactions happened, as far as anybody can tell."""
    for t in range(len(status)):
        if status[t] == OK or (status[t] == INFO and observed[t] == 1):
            there[t] = 1
    return 0


def lay_out(
    lists: int,
    there: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    of: Ints,
    last: Ints,
    read: Ints,
    aside: Ints,
    place: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writes: Ints,
    free_start: Ints,
    free: Ints,
    mine: Ints,
) -> Any:
    """What each transaction read and wrote, the latter by key and place, and the free versions of each key.

    Of what a transaction wrote to a key and nobody's read shows, its last version stands for all. ``mine`` is room for
    a number for each key, all -1. What comes back is how many reads and writes there are.
    """
    read_count = count = 0
    for t in range(len(there)):
        begun = count
        if there[t] == 1:
            for op in range(op_start[t], op_start[t + 1]):
                version, key = op_at[op], op_key[op]
                if op_kind[op] == READ:
                    if read[op] != ABSENT:
                        reads[read_count] = read[op]
                        read_count += 1
                elif place[version] > 0:
                    writes[count] = version
                    count += 1
                elif aside[version] == 0 and (lists == 1 or last[version] == 1):
                    if mine[key] >= begun:
                        writes[mine[key]] = version
                    else:
                        mine[key] = count
                        writes[count] = version
                        count += 1
            for n in range(begun, count):
                if place[writes[n]] == 0:
                    place[writes[n]] = FREE
                    free_start[of[writes[n]] + 1] += 1
            for n in range(begun, count):
                version = writes[n]
                m = n
                while m > begun and (
                    of[writes[m - 1]] > of[version]
                    or (of[writes[m - 1]] == of[version] and place[writes[m - 1]] > place[version])
                ):
                    writes[m] = writes[m - 1]
                    m -= 1
                writes[m] = version
        read_start[t + 1] = read_count
        write_start[t + 1] = count
    for key in range(len(mine)):
        free_start[key + 1] += free_start[key]
        mine[key] = free_start[key]
    for n in range(count):
        if place[writes[n]] == FREE:
            free[mine[of[writes[n]]]] = writes[n]
            mine[of[writes[n]]] += 1
    return read_count, count


def deadlines(there: Ints, read_start: Ints, reads: Ints, by: Ints, ended: Ints) -> int:
    """When each transaction must be done: ``ended`` starts as ``ret``, and each writer comes before its readers."""
    for t in range(len(there) - 1, -1, -1):
        if there[t] == 1:
            for n in range(read_start[t], read_start[t + 1]):
                writer = by[reads[n]]
                if writer >= 0 and ended[writer] > ended[t]:
                    ended[writer] = ended[t]
    return 0


def loosen(
    extra: int,
    status: Ints,
    process: Ints,
    there: Ints,
    ret: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    by: Ints,
    last: Ints,
    begun: Ints,
) -> int:
    """From when on each transaction can come where real time does not count: ``begun`` starts as ``call``.

    Who only reads may come as soon as what it read was written, and if `extra` is 1 after what its process did before;
    ``last`` is room for a number for each process, all -1.
    """
    for t in range(len(there)):
        if there[t] == 0:
            continue
        if write_start[t] == write_start[t + 1]:
            soonest = 0
            for n in range(read_start[t], read_start[t + 1]):
                if by[reads[n]] >= 0:
                    soonest = max(soonest, begun[by[reads[n]]])
            if extra == 1 and last[process[t]] >= 0:
                soonest = max(soonest, ret[last[process[t]]] + 1)
            begun[t] = min(begun[t], soonest)
        if status[t] == OK:
            last[process[t]] = t
    return 0


def link_sessions(status: Ints, process: Ints, there: Ints, previous: Ints) -> int:
    """Set ``previous`` to the last committed transaction of the same process, or -1; intervals lose that in a tie."""
    last: Ints = full(len(there), -1)
    for t in range(len(there)):
        previous[t] = last[process[t]]
        if there[t] == 1 and status[t] == OK:
            last[process[t]] = t
    return 0


def serial(
    previous: Ints,
    urgent: Ints,
    begins: Ints,
    ends: Ints,
    there: Ints,
    call: Ints,
    ret: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writes: Ints,
    of: Ints,
    place: Ints,
    row_start: Ints,
    current: Ints,
    left: Ints,
    room: Ints,
    before: Ints,
    seen: Ints,
    tried: Ints,
    farthest: Ints,
    done: Ints,
) -> int:
    """Puts all transactions into an order in which, if possible, each reads what is there; see the module.

    Args:
        previous: see `link_sessions`.
        urgent: the transactions by when they must be done.
        begins, ends: by when they began and ended.
        there: which of them happened.
        call, ret, read_start, reads, write_start, writes, of, place, row_start: as elsewhere.
        current: the version that each key begins with.
        left: room for a number for each version, all 0: how many reads of it are still to come.
        room: five numbers for each transaction and four more.
        before: room for a number for each version: which one it replaced.
        seen: a power of two of zeros, more than there are transactions: the states that were tried.
        tried: room for a number for each transaction and one more.
        farthest: room for a number for each transaction.
        done: what comes out: the transactions in order.

    Returns:
        How many steps were taken back.
    """
    txns, total, size = len(there), len(done), len(seen)
    # Parts of `room`: those that are left by their calls, and by their ends, as rings that begin with number `txns`;
    # and how urgent each is.
    next_call, last_call, next_end, last_end, rank = 0, txns + 1, 2 * txns + 2, 3 * txns + 3, 4 * txns + 4
    one = other = txns
    for n in range(txns):
        room[rank + urgent[n]] = n
        if there[begins[n]] == 1:
            room[next_call + one] = begins[n]
            room[last_call + begins[n]] = one
            one = begins[n]
            for m in range(read_start[one], read_start[one + 1]):
                left[reads[m]] += 1
        if there[ends[n]] == 1:
            room[next_end + other] = ends[n]
            room[last_end + ends[n]] = other
            other = ends[n]
    room[next_call + one] = room[next_end + other] = txns
    room[last_call + txns] = one
    room[last_end + txns] = other
    state = height = floor = known = 0
    back = stuck = 0  # steps taken back, in all and since it went farthest
    far = same = 0  # how far that was, and up to where the order is still the same
    goal = -1  # where somebody is put for whom it is not the time, -1 for nowhere
    tried[0] = -1
    while height < total:
        best, best_rank, forced = -1, NEVER, False
        soonest = room[next_end + txns]
        if goal >= 0:
            if height <= same:
                same = goal
                forced = height == goal
                best = soonest if forced else farthest[height]
                best_rank = txns
                if forced:
                    goal = -1
        elif tried[height] < txns:
            # Who can come next, and is most urgent of those that were not tried here.
            end, last = ret[soonest], tried[height]
            t = room[next_call + txns]
            while t != txns and call[t] < end:
                mine = room[rank + t]
                if last < mine < best_rank:
                    own = previous[t]
                    good = own < 0 or room[next_call + room[last_call + own]] != own  # it has left the ring
                    for n in range(read_start[t], read_start[t + 1]):
                        version = reads[n]
                        now = current[of[version]]
                        if now != version and left[version] > 0 and place[version] >= place[now]:
                            good = False
                            break
                    for n in range(write_start[t], write_start[t + 1]):
                        if not good:
                            break
                        version = writes[n]
                        key = of[version]
                        now = current[key]
                        if n > write_start[t] and of[writes[n - 1]] == key:
                            now = writes[n - 1]
                        elif left[now] > 0:
                            rest = left[now]
                            for m in range(read_start[t], read_start[t + 1]):
                                if reads[m] == now:
                                    rest -= 1
                            if rest > 0:
                                good = False
                        if place[version] == FREE:
                            if place[now] != FREE and place[now] != row_start[key + 1] - row_start[key]:
                                good = False
                        elif place[version] > place[now] + 1:
                            good = False
                    if good:
                        best, best_rank = t, mine
                        if write_start[t] == write_start[t + 1]:
                            best_rank = txns  # who only reads is in nobody's way: nothing else need be tried
                            break
                t = room[next_call + t]
        if best < 0 and goal < 0 and (height == floor or stuck > STUCK_MAX or back > 10 * txns + 100_000):
            goal = far
            if height <= same:
                continue
        if best >= 0:
            tried[height] = best_rank
        else:
            height -= 1
            same = min(same, height)
            back += 1
            stuck += 1
            best = done[height]
        # A state is the set of those that are done, since what was written and is still read must be there.
        mixed = ((best + 1) * 0x1E3779B97F4A7C15) & 0x3FFFFFFFFFFFFFFF
        mixed = ((mixed ^ (mixed >> 29)) * 0x3F58476D1CE4E5B9) & 0x3FFFFFFFFFFFFFFF
        mixed ^= mixed >> 32
        if best_rank == NEVER:
            state ^= mixed
            for n in range(write_start[best + 1] - 1, write_start[best] - 1, -1):
                current[of[writes[n]]] = before[writes[n]]
            for n in range(read_start[best], read_start[best + 1]):
                if left[reads[n]] >= 0:
                    left[reads[n]] += 1
            room[next_call + room[last_call + best]] = room[last_call + room[next_call + best]] = best
            room[next_end + room[last_end + best]] = room[last_end + room[next_end + best]] = best
            continue
        if best_rank < txns:
            spot = (state ^ mixed) & (size - 1)
            while seen[spot] != 0 and seen[spot] != state ^ mixed:
                spot = (spot + 1) & (size - 1)
            if seen[spot] != 0:
                continue
            if 2 * known < size:
                seen[spot] = state ^ mixed
                known += 1
        state ^= mixed
        for n in range(read_start[best], read_start[best + 1]):
            if left[reads[n]] > 0:
                left[reads[n]] -= 1
        for n in range(write_start[best], write_start[best + 1]):
            version = writes[n]
            now = current[of[version]]
            before[version] = now
            if place[version] == FREE or place[version] > place[now]:
                if left[now] > 0:
                    left[now] = -1  # who still has to read it comes too late
                current[of[version]] = version
        room[next_call + room[last_call + best]] = room[next_call + best]
        room[last_call + room[next_call + best]] = room[last_call + best]
        room[next_end + room[last_end + best]] = room[next_end + best]
        room[last_end + room[next_end + best]] = room[last_end + best]
        done[height] = best
        height += 1
        tried[height] = -1
        if forced or (goal < 0 and height > far):
            for n in range(same, height):
                farthest[n] = done[n]
            same = far = height
            stuck = 0
            if forced:
                floor = height
    return back


def replay(
    previous: Ints,
    done: Ints,
    call: Ints,
    ret: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writes: Ints,
    of: Ints,
    place: Ints,
    row_start: Ints,
    current: Ints,
    rank: Ints,
    wrong: Ints,
) -> Any:
    """Performs transactions in an order, and counts those that cannot be where they are, and those that are too late.

    The former read what is not there, or write what is not next; if there are none the order proves that the history is
    serializable. The latter had ended before somebody began who stands before them; if there are none of these either,
    it is strictly serializable. Both are marked in ``wrong``, by their places in the order.
    """
    misplaced = late = 0
    latest = -1
    for n in range(len(done)):
        rank[done[n]] = n
    for n in range(len(done)):
        t = done[n]
        if ret[t] < latest or (previous[t] >= 0 and rank[previous[t]] > n):
            late += 1
            wrong[n] = 1
        latest = max(latest, call[t])
        good = True
        for m in range(read_start[t], read_start[t + 1]):
            if current[of[reads[m]]] != reads[m]:
                good = False
        for m in range(write_start[t], write_start[t + 1]):
            version = writes[m]
            key = of[version]
            now = current[key]
            if place[version] == FREE:
                if place[now] != FREE and place[now] != row_start[key + 1] - row_start[key]:
                    good = False
            elif place[version] != place[now] + 1:
                good = False
            current[key] = version
        if not good:
            misplaced += 1
            wrong[n] = 1
    return misplaced, late


use_compiled(globals())
