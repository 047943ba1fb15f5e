"""Passes over transactions in columns, which find the versions that each one read and wrote, and a serial order.

A pass only detects and locates a problem; the messages are built from the transaction objects.

Versions
    Transactions are numbered in the order of their calls, and keys and *versions* in the order of their occurrence. A
    version is the result of one write to a key. The initial versions, one for each key, are numbered after all others.
    The *row* of a key is the sequence of versions that are known to come first: for a list, those in its longest read;
    for a register, none. The other versions are *free*: they follow the row, in an order that no read shows.

Columns (see also `checkers.transactions.columns.Columns` and `checkers.transactions.versions.Versions`)
    op_*      the micro-operations; those of transaction t are ``op_start[t]`` up to ``op_start[t + 1]``
    of, by    each version's key and writer
    last      whether a version is its writer's last write of that key
    place     a version's position in its row, from 1; `FREE` for a free one; 0 until it is known
    there     whether a transaction took effect
    odd       whether a transaction is anomalous by itself

Serial order
    `serial` builds an order by backtracking. A transaction may come next if it began before any remaining one ended,
    reads the current versions, and overwrites no version that is still to be read. So the search finds a strictly
    serial order if there is one, unless it backtracks too much; it then forces a transaction that does not fit, and
    continues. `replay` executes the order. If that finds no fault, the history is strictly serializable, and no
    dependency graph is needed.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints, full

OK, INFO, FAIL = 0, 1, 2
READ, WRITE = 0, 1
#: In place of a version: the initial one, a value that was never written, and no read at all.
INITIAL, NO_WRITER, ABSENT = -1, -2, -3
NOBODY = NO_WRITER  # its released name
NEVER = 1 << 60  # the completion of an indeterminate transaction
FREE = 1 << 40
STUCK_MAX = 4000  # backtracking steps without progress before `serial` forces a transaction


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
    """Derive each key's row from its longest read, and return the total length of the rows.

    This fills `longest` (initially -1), `place` (initially 0), `row_start` and `row`. It marks a transaction as `odd`
    if two of its appends are adjacent in the wrong order, or if one is in the row although an earlier one is not.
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
    """Find the version that each list read saw, and return the number of reads that fit the row.

    ``read[op]`` (initially `ABSENT`) gets the last version by another transaction, or the key's initial version. A
    transaction with an anomalous read is marked in `odd`, and one whose append another transaction read in `observed`.
    A version that occurs only in reads that contradict the row is marked in `aside`. `before` is scratch space with an
    entry for each operation.
    """
    keys, versions = len(row_start) - 1, len(by)
    # The state of transaction `owner[key]` for each key.
    last_append: Ints = full(keys, -1)  # its last append
    owner: Ints = full(keys, -1)
    read_length: Ints = full(keys, -1)  # the length of the list at its last read
    appends: Ints = full(keys, 0)  # the number of its appends since then
    count = 0
    for t in range(len(status)):
        for op in range(op_start[t], op_start[t + 1]):
            key = op_key[op]
            if owner[key] != t:
                owner[key], last_append[key], read_length[key], appends[key] = t, -1, -1, 0
            if op_kind[op] == WRITE:
                version = op_at[op]
                before[op] = last_append[key]
                last_append[key] = op
                appends[key] += 1
                # The transaction read this element before it appended it.
                if read_length[key] >= 0 and 0 < place[version] <= read_length[key]:
                    odd[t] = 1
                continue
            length, fits_row = 0, True
            for at in range(op_at[op], op_at[op] + op_size[op]):
                version = elements[at]
                if version < 0 or status[by[version]] == FAIL:
                    odd[t] = 1
                    continue
                if by[version] != t:
                    observed[by[version]] = 1
                length += 1
                if place[version] != length:
                    fits_row = False
            if not fits_row:
                odd[t] = 1
                for at in range(op_at[op], op_at[op] + op_size[op]):
                    if elements[at] >= 0 and place[elements[at]] == 0:
                        aside[elements[at]] = 1
                read_length[key], appends[key] = -1, 0
                continue
            if read_length[key] >= 0 and read_length[key] + appends[key] != length:
                odd[t] = 1
            at = length
            appended = last_append[key]
            for _ in range(appends[key]):
                if at == 0 or place[op_at[appended]] != at:
                    odd[t] = 1
                    break
                at -= 1
                appended = before[appended]
            if read_length[key] < 0 or read_length[key] < length:
                read_length[key] = length
            appends[key] = 0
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
    """Like `look_at_lists`, for registers, where each read sees a single version."""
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
    """Mark in `there` the transactions that took effect: the committed ones, and indeterminate ones that were read."""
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
    """List each transaction's reads and writes, and each key's free versions; return the numbers of reads and writes.

    A transaction's writes are sorted by key and place. Of its writes to one key that are not in the row, only the last
    is listed. `mine` is scratch space with an entry for each key, initially -1.
    """
    read_count = count = 0
    for t in range(len(there)):
        first_write = count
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
                    if mine[key] >= first_write:
                        writes[mine[key]] = version
                    else:
                        mine[key] = count
                        writes[count] = version
                        count += 1
            for n in range(first_write, count):
                if place[writes[n]] == 0:
                    place[writes[n]] = FREE
                    free_start[of[writes[n]] + 1] += 1
            for n in range(first_write, count):
                version = writes[n]
                m = n
                while m > first_write and (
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
    """Tighten `ended`, initially a copy of ``ret``, so that each writer's deadline is no later than its readers'."""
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
    """Move the start of read-only transactions in `begun`, initially a copy of ``call``, when real time is ignored.

    Such a transaction may start as soon as the writers of what it read, and with `extra` 1 only after its predecessor
    in its process. `last` is scratch space with an entry for each process, initially -1.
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
    """Set `previous` to each transaction's last committed predecessor in its process, or -1; ties hide that order."""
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
    """Order the transactions so that, if possible, each reads the current versions; see the module docstring.

    Args:
        previous: see `link_sessions`.
        urgent: the transactions, sorted by their `deadlines`.
        begins, ends: the transactions, sorted by their calls and by their returns.
        there, call, ret, read_start, reads, write_start, writes, of, place, row_start: see the module docstring.
        current: the initial version of each key; it is overwritten.
        left: scratch, zeros: for each version, the number of reads that are still to come.
        room: scratch, with five entries for each transaction and four more.
        before: scratch: for each version, the one that it replaced.
        seen: scratch, zeros: a hash table of visited states. Its size is a power of two above the transaction count.
        tried: scratch: for each position of the order and one more, the last rank that was tried there.
        farthest: scratch: the longest order so far.
        done: the output: the transactions that took effect, in order.

    Returns:
        The number of backtracking steps.
    """
    txns, total, size = len(there), len(done), len(seen)
    # The offsets of the parts of `room`: two doubly linked rings of the remaining transactions, by call and by end,
    # whose head is number `txns`; and the rank of each transaction by urgency.
    next_call, last_call, next_end, last_end, rank = 0, txns + 1, 2 * txns + 2, 3 * txns + 3, 4 * txns + 4
    call_tail = end_tail = txns
    for n in range(txns):
        room[rank + urgent[n]] = n
        if there[begins[n]] == 1:
            room[next_call + call_tail] = begins[n]
            room[last_call + begins[n]] = call_tail
            call_tail = begins[n]
            for m in range(read_start[call_tail], read_start[call_tail + 1]):
                left[reads[m]] += 1
        if there[ends[n]] == 1:
            room[next_end + end_tail] = ends[n]
            room[last_end + ends[n]] = end_tail
            end_tail = ends[n]
    room[next_call + call_tail] = room[next_end + end_tail] = txns
    room[last_call + txns] = call_tail
    room[last_end + txns] = end_tail
    state = height = floor = seen_count = 0
    backtracks = stuck = 0  # backtracking steps: in total, and since the longest order so far
    longest = shared = 0  # the length of that order, and of its common prefix with the current one
    goal = -1  # the position at which a transaction is to be forced, or -1
    tried[0] = -1
    while height < total:
        best, best_rank, forced = -1, NEVER, False
        soonest = room[next_end + txns]
        if (
            goal >= 0
        ):  # undo back to the longest order, redo it, and then force the transaction that ends first
            if height <= shared:
                shared = goal
                forced = height == goal
                best = soonest if forced else farthest[height]
                best_rank = txns
                if forced:
                    goal = -1
        elif tried[height] < txns:
            # Find the most urgent transaction that may come next and was not yet tried at this position.
            end, last = ret[soonest], tried[height]
            t = room[next_call + txns]
            while t != txns and call[t] < end:
                own_rank = room[rank + t]
                if last < own_rank < best_rank:
                    predecessor = previous[t]
                    fits = (
                        predecessor < 0 or room[next_call + room[last_call + predecessor]] != predecessor
                    )  # it has left the ring
                    for n in range(read_start[t], read_start[t + 1]):
                        version = reads[n]
                        current_version = current[of[version]]
                        if (
                            current_version != version
                            and left[version] > 0
                            and place[version] >= place[current_version]
                        ):
                            fits = False
                            break
                    for n in range(write_start[t], write_start[t + 1]):
                        if not fits:
                            break
                        version = writes[n]
                        key = of[version]
                        current_version = current[key]
                        if n > write_start[t] and of[writes[n - 1]] == key:
                            current_version = writes[n - 1]
                        elif left[current_version] > 0:
                            other_reads = left[current_version]
                            for m in range(read_start[t], read_start[t + 1]):
                                if reads[m] == current_version:
                                    other_reads -= 1
                            if other_reads > 0:
                                fits = False
                        if place[version] == FREE:
                            if (
                                place[current_version] != FREE
                                and place[current_version] != row_start[key + 1] - row_start[key]
                            ):
                                fits = False
                        elif place[version] > place[current_version] + 1:
                            fits = False
                    if fits:
                        best, best_rank = t, own_rank
                        if write_start[t] == write_start[t + 1]:
                            best_rank = txns  # a read-only transaction blocks nothing: skip the alternatives
                            break
                t = room[next_call + t]
        if (
            best < 0
            and goal < 0
            and (height == floor or stuck > STUCK_MAX or backtracks > 10 * txns + 100_000)
        ):
            goal = longest
            if height <= shared:
                continue
        if best >= 0:
            tried[height] = best_rank
        else:
            height -= 1
            shared = min(shared, height)
            backtracks += 1
            stuck += 1
            best = done[height]
        # The search state is a hash of the set of ordered transactions, which determines all versions still to be read.
        mixed = ((best + 1) * 0x1E3779B97F4A7C15) & 0x3FFFFFFFFFFFFFFF
        mixed = ((mixed ^ (mixed >> 29)) * 0x3F58476D1CE4E5B9) & 0x3FFFFFFFFFFFFFFF
        mixed ^= mixed >> 32
        if best_rank == NEVER:  # backtrack: undo `best`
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
            slot = (state ^ mixed) & (size - 1)
            while seen[slot] != 0 and seen[slot] != state ^ mixed:
                slot = (slot + 1) & (size - 1)
            if seen[slot] != 0:
                continue
            if 2 * seen_count < size:
                seen[slot] = state ^ mixed
                seen_count += 1
        state ^= mixed
        for n in range(read_start[best], read_start[best + 1]):
            if left[reads[n]] > 0:
                left[reads[n]] -= 1
        for n in range(write_start[best], write_start[best + 1]):
            version = writes[n]
            current_version = current[of[version]]
            before[version] = current_version
            if place[version] == FREE or place[version] > place[current_version]:
                if left[current_version] > 0:
                    left[current_version] = -1  # its remaining readers can no longer be satisfied
                current[of[version]] = version
        room[next_call + room[last_call + best]] = room[next_call + best]
        room[last_call + room[next_call + best]] = room[last_call + best]
        room[next_end + room[last_end + best]] = room[next_end + best]
        room[last_end + room[next_end + best]] = room[last_end + best]
        done[height] = best
        height += 1
        tried[height] = -1
        if forced or (goal < 0 and height > longest):
            for n in range(shared, height):
                farthest[n] = done[n]
            shared = longest = height
            stuck = 0
            if forced:
                floor = height
    return backtracks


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
    """Execute the transactions in the order `done`, and return the numbers of misplaced and of late ones.

    A *misplaced* transaction reads a version that is not current, or writes one that is not next. If there is none, the
    history is serializable. A *late* one ended before an earlier one in the order began, or precedes its `previous`. If
    there is none of those either, it is strictly serializable. Both are marked in `wrong` by their positions in the
    order, and `rank` gets each transaction's position.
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
        fits = True
        for m in range(read_start[t], read_start[t + 1]):
            if current[of[reads[m]]] != reads[m]:
                fits = False
        for m in range(write_start[t], write_start[t + 1]):
            version = writes[m]
            key = of[version]
            current_version = current[key]
            if place[version] == FREE:
                if (
                    place[current_version] != FREE
                    and place[current_version] != row_start[key + 1] - row_start[key]
                ):
                    fits = False
            elif place[version] != place[current_version] + 1:
                fits = False
            current[key] = version
        if not fits:
            misplaced += 1
            wrong[n] = 1
    return misplaced, late


use_compiled(globals())
