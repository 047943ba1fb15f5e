"""Passes over transactions in columns, which find the versions that each one read and wrote, and a serial order.

A *column* is an array of integers with one entry for each transaction, micro-operation, key or version. The caller,
`checkers.transactions.versions`, allocates all columns, and each pass fills some of its arguments. A pass only detects
and locates a problem; the messages are built elsewhere, from the transaction objects.

Versions
    Transactions are numbered in the order of their calls, and keys and *versions* in the order of their occurrence. A
    version is the result of one write to a key. The initial versions, one for each key, are numbered after all others.
    The *row* of a key is the sequence of versions that are known to come first: for a list, those in its longest read;
    for a register, none. The other versions are *free*: they follow the row, in an order that no read shows.

Columns (see also `checkers.transactions.columns.Columns` and `checkers.transactions.versions.Versions`)
    op_kind, op_key     for each micro-operation, `READ` or `WRITE`, and its key
    op_at, op_size      the version that it read or wrote; for a list read, its offset and length in ``elements``
    op_start            the micro-operations of transaction t are ``op_start[t]`` up to ``op_start[t + 1]``
    reads, writes       the versions that each transaction read and wrote; ``read_start`` and ``write_start`` likewise
    row, free           the row and the free versions of each key; ``row_start`` and ``free_start`` likewise
    key_of, writer_of   each version's key and writer
    is_last_write       whether a version is its writer's last write of that key
    row_position        a version's position in its row, from 1; `FREE` for a free one; 0 until it is known
    took_effect         whether a transaction committed, or was indeterminate and observed by a read
    anomalous           whether a transaction shows an anomaly by itself, without a dependency cycle

Serial order
    `search_serial_order` builds an order by backtracking. A transaction may come next if it began before any remaining
    one ended, reads the current versions, and overwrites no version that is still to be read. So the search finds a
    strictly serial order if there is one, unless it backtracks too much; it then forces a transaction that does not
    fit, and continues. `replay` executes the order. If that finds no fault, the history is strictly serializable, and
    no dependency graph is needed.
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
FREE = 1 << 40  # the row position of a free version, which is after every real position
STUCK_MAX = 4000  # backtracking steps without progress before the search forces a transaction
#: The values of `time_order`: which order in time a model makes transactions respect. Real time includes process order.
NO_TIME_ORDER, PROCESS_ORDER, REAL_TIME_ORDER = 0, 1, 2


def derive_rows(
    status: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    op_size: Ints,
    elements: Ints,
    writer_of: Ints,
    key_of: Ints,
    longest: Ints,
    row_position: Ints,
    row_start: Ints,
    row: Ints,
    anomalous: Ints,
) -> int:
    """Derive each key's row from its longest read, and return the total length of the rows.

    This fills `longest` (each key's longest read, initially -1), `row_position` (initially 0), `row_start` and `row`.
    It marks a transaction as `anomalous` if two of its appends are adjacent in the wrong order, or if one is in the row
    although an earlier one is not.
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
            if version >= 0 and status[writer_of[version]] != FAIL and row_position[version] == 0:
                count += 1
                row_position[version] = count
                row[total] = version
                if count > 1 and writer_of[row[total - 1]] == writer_of[version] and row[total - 1] > version:
                    anomalous[writer_of[version]] = 1
                total += 1
    row_start[len(longest)] = total
    owner: Ints = full(len(longest), -1)  # for each key, the writer whose appends are being scanned
    missing: Ints = full(len(longest), 0)  # whether an earlier append of that writer is not in the row
    for version in range(len(writer_of)):
        key = key_of[version]
        if owner[key] != writer_of[version]:
            owner[key], missing[key] = writer_of[version], 0
        if row_position[version] == 0:
            missing[key] = 1
        elif missing[key] == 1:
            anomalous[writer_of[version]] = 1
    return total


def resolve_list_reads(
    status: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    op_size: Ints,
    elements: Ints,
    writer_of: Ints,
    is_last_write: Ints,
    row_position: Ints,
    row_start: Ints,
    row: Ints,
    previous_append: Ints,
    version_read: Ints,
    anomalous: Ints,
    observed: Ints,
    is_outside_row: Ints,
) -> int:
    """Find the version that each list read saw, and return the number of reads that fit the row.

    ``version_read[op]`` (initially `ABSENT`) gets the last version in the list that another transaction appended, or
    else the key's initial version. A transaction with an anomalous read is marked in `anomalous`, and one whose append
    another transaction read is marked in `observed`. A version that occurs only in reads that contradict the row is
    marked in `is_outside_row`. `previous_append` is scratch space: for each append, the previous append of its
    transaction to that key.
    """
    keys, versions = len(row_start) - 1, len(writer_of)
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
                previous_append[op] = last_append[key]
                last_append[key] = op
                appends[key] += 1
                # The transaction read this element before it appended it.
                if read_length[key] >= 0 and 0 < row_position[version] <= read_length[key]:
                    anomalous[t] = 1
                continue
            length, fits_row = 0, True
            for at in range(op_at[op], op_at[op] + op_size[op]):
                version = elements[at]
                if version < 0 or status[writer_of[version]] == FAIL:
                    anomalous[t] = 1
                    continue
                if writer_of[version] != t:
                    observed[writer_of[version]] = 1
                length += 1
                if row_position[version] != length:
                    fits_row = False
            if not fits_row:
                anomalous[t] = 1
                for at in range(op_at[op], op_at[op] + op_size[op]):
                    if elements[at] >= 0 and row_position[elements[at]] == 0:
                        is_outside_row[elements[at]] = 1
                read_length[key], appends[key] = -1, 0
                continue
            if read_length[key] >= 0 and read_length[key] + appends[key] != length:
                anomalous[t] = 1
            at = length
            appended = last_append[key]
            for _ in range(appends[key]):
                if at == 0 or row_position[op_at[appended]] != at:
                    anomalous[t] = 1
                    break
                at -= 1
                appended = previous_append[appended]
            if read_length[key] < 0 or read_length[key] < length:
                read_length[key] = length
            appends[key] = 0
            start = row_start[key]
            while length > 0 and writer_of[row[start + length - 1]] == t:
                length -= 1
            if length == 0:
                version_read[op] = versions + key
            else:
                version_read[op] = row[start + length - 1]
                if is_last_write[version_read[op]] == 0:
                    anomalous[t] = 1
            count += 1
    return count


def resolve_register_reads(
    status: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    writer_of: Ints,
    is_last_write: Ints,
    keys: int,
    version_read: Ints,
    anomalous: Ints,
    observed: Ints,
) -> int:
    """Like `resolve_list_reads`, for registers, where each read sees a single version."""
    versions = len(writer_of)
    owner: Ints = full(keys, -1)  # for each key, the transaction that the next two columns describe
    wrote: Ints = full(keys, ABSENT)  # the version that this transaction last wrote
    # The version that it last read or wrote, which its next read must return.
    expected: Ints = full(keys, ABSENT)
    count = 0
    for t in range(len(status)):
        for op in range(op_start[t], op_start[t + 1]):
            key, version = op_key[op], op_at[op]
            if owner[key] != t:
                owner[key], wrote[key], expected[key] = t, ABSENT, ABSENT
            if op_kind[op] == WRITE:
                wrote[key] = version
                expected[key] = version
                continue
            if expected[key] != ABSENT and expected[key] != version:
                anomalous[t] = 1
            expected[key] = version
            if version == NO_WRITER:
                anomalous[t] = 1
            elif version == INITIAL:
                version_read[op] = versions + key
                count += 1
            elif writer_of[version] == t:
                if wrote[key] != version:
                    anomalous[t] = 1
            elif status[writer_of[version]] == FAIL or is_last_write[version] == 0:
                anomalous[t] = 1
                observed[writer_of[version]] = 1
            else:
                observed[writer_of[version]] = 1
                version_read[op] = version
                count += 1
    return count


def mark_took_effect(status: Ints, observed: Ints, took_effect: Ints) -> int:
    """Mark the transactions that took effect: the committed ones, and indeterminate ones that a read observed."""
    for t in range(len(status)):
        if status[t] == OK or (status[t] == INFO and observed[t] == 1):
            took_effect[t] = 1
    return 0


def index_reads_and_writes(
    lists: int,
    took_effect: Ints,
    op_start: Ints,
    op_kind: Ints,
    op_key: Ints,
    op_at: Ints,
    key_of: Ints,
    is_last_write: Ints,
    version_read: Ints,
    is_outside_row: Ints,
    row_position: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writes: Ints,
    free_start: Ints,
    free: Ints,
    slot_of_key: Ints,
) -> Any:
    """List each transaction's reads and writes, and each key's free versions; return the numbers of reads and writes.

    A transaction's writes are sorted by key and row position. Of its writes to one key that are not in the row, only
    the last is listed. `slot_of_key` is scratch space with an entry for each key, initially -1. It first holds the
    index in `writes` of the current transaction's free write of that key, and later its next unused index in `free`.
    """
    read_count = count = 0
    for t in range(len(took_effect)):
        first_write = count
        if took_effect[t] == 1:
            for op in range(op_start[t], op_start[t + 1]):
                version, key = op_at[op], op_key[op]
                if op_kind[op] == READ:
                    if version_read[op] != ABSENT:
                        reads[read_count] = version_read[op]
                        read_count += 1
                elif row_position[version] > 0:
                    writes[count] = version
                    count += 1
                elif is_outside_row[version] == 0 and (lists == 1 or is_last_write[version] == 1):
                    if slot_of_key[key] >= first_write:
                        writes[slot_of_key[key]] = version
                    else:
                        slot_of_key[key] = count
                        writes[count] = version
                        count += 1
            for n in range(first_write, count):
                if row_position[writes[n]] == 0:
                    row_position[writes[n]] = FREE
                    free_start[key_of[writes[n]] + 1] += 1
            for n in range(first_write, count):  # insertion sort
                version = writes[n]
                m = n
                while m > first_write and (
                    key_of[writes[m - 1]] > key_of[version]
                    or (
                        key_of[writes[m - 1]] == key_of[version]
                        and row_position[writes[m - 1]] > row_position[version]
                    )
                ):
                    writes[m] = writes[m - 1]
                    m -= 1
                writes[m] = version
        read_start[t + 1] = read_count
        write_start[t + 1] = count
    for key in range(len(slot_of_key)):
        free_start[key + 1] += free_start[key]
        slot_of_key[key] = free_start[key]
    for n in range(count):
        if row_position[writes[n]] == FREE:
            free[slot_of_key[key_of[writes[n]]]] = writes[n]
            slot_of_key[key_of[writes[n]]] += 1
    return read_count, count


def deadlines(took_effect: Ints, read_start: Ints, reads: Ints, writer_of: Ints, ended: Ints) -> int:
    """Lower each writer's `ended`, initially a copy of ``ret``, to that of its readers, since it must precede them."""
    for t in range(len(took_effect) - 1, -1, -1):
        if took_effect[t] == 1:
            for n in range(read_start[t], read_start[t + 1]):
                writer = writer_of[reads[n]]
                if writer >= 0 and ended[writer] > ended[t]:
                    ended[writer] = ended[t]
    return 0


def start_readers_early(
    time_order: int,
    status: Ints,
    process: Ints,
    took_effect: Ints,
    ret: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writer_of: Ints,
    last_in_process: Ints,
    begun: Ints,
) -> int:
    """Move the start of read-only transactions earlier, so that a stale read fits a model that ignores real time.

    `begun` is initially a copy of ``call``. A read-only transaction may start as early as the writers of the versions
    that it read, but under `PROCESS_ORDER` only after its predecessor in its process has ended. `last_in_process` is
    scratch space with an entry for each process, initially -1.
    """
    for t in range(len(took_effect)):
        if took_effect[t] == 0:
            continue
        if write_start[t] == write_start[t + 1]:
            soonest = 0
            for n in range(read_start[t], read_start[t + 1]):
                if writer_of[reads[n]] >= 0:
                    soonest = max(soonest, begun[writer_of[reads[n]]])
            if time_order == PROCESS_ORDER and last_in_process[process[t]] >= 0:
                soonest = max(soonest, ret[last_in_process[process[t]]] + 1)
            begun[t] = min(begun[t], soonest)
        if status[t] == OK:
            last_in_process[process[t]] = t
    return 0


def link_sessions(status: Ints, process: Ints, took_effect: Ints, previous: Ints) -> int:
    """Set `previous` to each transaction's last committed predecessor in its process, or -1.

    The times alone do not give that order, because they may be equal.
    """
    last_in_process: Ints = full(len(took_effect), -1)
    for t in range(len(took_effect)):
        previous[t] = last_in_process[process[t]]
        if took_effect[t] == 1 and status[t] == OK:
            last_in_process[process[t]] = t
    return 0


def search_serial_order(
    previous: Ints,
    by_deadline: Ints,
    by_call: Ints,
    by_return: Ints,
    took_effect: Ints,
    call: Ints,
    ret: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writes: Ints,
    key_of: Ints,
    row_position: Ints,
    row_start: Ints,
    current: Ints,
    reads_left: Ints,
    links: Ints,
    replaced: Ints,
    visited: Ints,
    tried: Ints,
    longest_order: Ints,
    order: Ints,
) -> int:
    """Order the transactions so that, if possible, each reads the current versions; see the module docstring.

    Args:
        previous: each transaction's predecessor in its process, or -1.
        by_deadline: the transactions, sorted by the times from `deadlines`. A transaction's index here is its *rank*.
        by_call, by_return: the transactions, sorted by their calls and by their returns.
        call, ret: the times at which each transaction began and ended.
        took_effect, read_start, reads, write_start, writes, key_of, row_position, row_start: see the module docstring.
        current: the initial version of each key; it is overwritten.
        reads_left: scratch, zeros: for each version, the number of reads that are still to come.
        links: scratch, with five entries for each transaction and four more.
        replaced: scratch: for each version, the one that it replaced.
        visited: scratch, zeros: a hash table of search states. Its size is a power of two above the transaction count.
        tried: scratch: for each position of the order and one more, the last rank that was tried there.
        longest_order: scratch: the longest order so far.
        order: the output: the transactions that took effect, in order.

    Returns:
        The number of backtracking steps.
    """
    txns, total, size = len(took_effect), len(order), len(visited)
    # The offsets of the parts of `links`: two doubly linked rings of the remaining transactions, by call and by end,
    # whose head is number `txns`; and the rank of each transaction by urgency.
    next_call, previous_call, next_end, previous_end, rank = (
        0,
        txns + 1,
        2 * txns + 2,
        3 * txns + 3,
        4 * txns + 4,
    )
    call_tail = end_tail = txns
    for n in range(txns):
        links[rank + by_deadline[n]] = n
        if took_effect[by_call[n]] == 1:
            links[next_call + call_tail] = by_call[n]
            links[previous_call + by_call[n]] = call_tail
            call_tail = by_call[n]
            for m in range(read_start[call_tail], read_start[call_tail + 1]):
                reads_left[reads[m]] += 1
        if took_effect[by_return[n]] == 1:
            links[next_end + end_tail] = by_return[n]
            links[previous_end + by_return[n]] = end_tail
            end_tail = by_return[n]
    links[next_call + call_tail] = links[next_end + end_tail] = txns
    links[previous_call + txns] = call_tail
    links[previous_end + txns] = end_tail
    # The hash of the current order, its length, and the entries in `visited`.
    state = length_so_far = visited_count = 0
    floor = 0  # the length of the order up to the last forced transaction; backtracking stops there
    backtracks = stuck = 0  # backtracking steps: in total, and since the longest order so far
    longest = common_length = 0  # the length of that order, and of its common prefix with the current one
    force_at = -1  # the position at which a transaction is to be forced, or -1
    tried[0] = -1
    while length_so_far < total:
        chosen, chosen_rank, forced = -1, NEVER, False
        first_to_end = links[next_end + txns]
        # Undo back to the longest order, redo it, and then force the transaction that ends first.
        if force_at >= 0:
            if length_so_far <= common_length:
                common_length = force_at
                forced = length_so_far == force_at
                chosen = first_to_end if forced else longest_order[length_so_far]
                chosen_rank = txns
                if forced:
                    force_at = -1
        elif tried[length_so_far] < txns:
            # Find the most urgent transaction that may come next and was not yet tried at this position.
            end, last_tried_rank = ret[first_to_end], tried[length_so_far]
            t = links[next_call + txns]
            while t != txns and call[t] < end:
                own_rank = links[rank + t]
                if last_tried_rank < own_rank < chosen_rank:
                    predecessor = previous[t]
                    # Its predecessor must already be ordered, that is, unlinked from the ring.
                    fits = (
                        predecessor < 0
                        or links[next_call + links[previous_call + predecessor]] != predecessor
                    )
                    # It must wait if it reads a version that is not yet current.
                    for n in range(read_start[t], read_start[t + 1]):
                        version = reads[n]
                        current_version = current[key_of[version]]
                        if (
                            current_version != version
                            and reads_left[version] > 0
                            and row_position[version] >= row_position[current_version]
                        ):
                            fits = False
                            break
                    # Each write must be next in its key's row, and overwrite nothing that others have yet to read.
                    for n in range(write_start[t], write_start[t + 1]):
                        if not fits:
                            break
                        version = writes[n]
                        key = key_of[version]
                        current_version = current[key]
                        if n > write_start[t] and key_of[writes[n - 1]] == key:
                            current_version = writes[n - 1]
                        elif reads_left[current_version] > 0:
                            other_reads = reads_left[current_version]
                            for m in range(read_start[t], read_start[t + 1]):
                                if reads[m] == current_version:
                                    other_reads -= 1
                            if other_reads > 0:
                                fits = False
                        if row_position[version] == FREE:
                            if (
                                row_position[current_version] != FREE
                                and row_position[current_version] != row_start[key + 1] - row_start[key]
                            ):
                                fits = False
                        elif row_position[version] > row_position[current_version] + 1:
                            fits = False
                    if fits:
                        chosen, chosen_rank = t, own_rank
                        if write_start[t] == write_start[t + 1]:
                            # A read-only transaction blocks nothing: skip the alternatives.
                            chosen_rank = txns
                            break
                t = links[next_call + t]
        if (
            chosen < 0
            and force_at < 0
            and (length_so_far == floor or stuck > STUCK_MAX or backtracks > 10 * txns + 100_000)
        ):
            force_at = longest
            if length_so_far <= common_length:
                continue
        if chosen >= 0:
            tried[length_so_far] = chosen_rank
        else:
            length_so_far -= 1
            common_length = min(common_length, length_so_far)
            backtracks += 1
            stuck += 1
            chosen = order[length_so_far]
        # The search state is a hash of the set of ordered transactions, which determines all versions still to be read.
        mixed = ((chosen + 1) * 0x1E3779B97F4A7C15) & 0x3FFFFFFFFFFFFFFF
        mixed = ((mixed ^ (mixed >> 29)) * 0x3F58476D1CE4E5B9) & 0x3FFFFFFFFFFFFFFF
        mixed ^= mixed >> 32
        if chosen_rank == NEVER:  # backtrack: undo `chosen`
            state ^= mixed
            for n in range(write_start[chosen + 1] - 1, write_start[chosen] - 1, -1):
                current[key_of[writes[n]]] = replaced[writes[n]]
            for n in range(read_start[chosen], read_start[chosen + 1]):
                if reads_left[reads[n]] >= 0:
                    reads_left[reads[n]] += 1
            links[next_call + links[previous_call + chosen]] = links[
                previous_call + links[next_call + chosen]
            ] = chosen
            links[next_end + links[previous_end + chosen]] = links[
                previous_end + links[next_end + chosen]
            ] = chosen
            continue
        if chosen_rank < txns:  # a real choice: skip it if it leads to a state that was already visited
            slot = (state ^ mixed) & (size - 1)
            while visited[slot] != 0 and visited[slot] != state ^ mixed:
                slot = (slot + 1) & (size - 1)
            if visited[slot] != 0:
                continue
            if 2 * visited_count < size:
                visited[slot] = state ^ mixed
                visited_count += 1
        # Append `chosen` to the order: apply its reads and writes, and unlink it from both rings.
        state ^= mixed
        for n in range(read_start[chosen], read_start[chosen + 1]):
            if reads_left[reads[n]] > 0:
                reads_left[reads[n]] -= 1
        for n in range(write_start[chosen], write_start[chosen + 1]):
            version = writes[n]
            current_version = current[key_of[version]]
            replaced[version] = current_version
            if row_position[version] == FREE or row_position[version] > row_position[current_version]:
                if reads_left[current_version] > 0:
                    reads_left[current_version] = -1  # its remaining readers can no longer be satisfied
                current[key_of[version]] = version
        links[next_call + links[previous_call + chosen]] = links[next_call + chosen]
        links[previous_call + links[next_call + chosen]] = links[previous_call + chosen]
        links[next_end + links[previous_end + chosen]] = links[next_end + chosen]
        links[previous_end + links[next_end + chosen]] = links[previous_end + chosen]
        order[length_so_far] = chosen
        length_so_far += 1
        tried[length_so_far] = -1
        if forced or (force_at < 0 and length_so_far > longest):
            for n in range(common_length, length_so_far):
                longest_order[n] = order[n]
            common_length = longest = length_so_far
            stuck = 0
            if forced:
                floor = length_so_far
    return backtracks


def replay(
    previous: Ints,
    order: Ints,
    call: Ints,
    ret: Ints,
    read_start: Ints,
    reads: Ints,
    write_start: Ints,
    writes: Ints,
    key_of: Ints,
    row_position: Ints,
    row_start: Ints,
    current: Ints,
    rank: Ints,
    wrong: Ints,
) -> Any:
    """Execute the transactions in this `order`, and return the numbers of misplaced and of late ones.

    A *misplaced* transaction reads a version that is not current, or writes one that is not next. If there is none, the
    history is serializable. A *late* one ended before an earlier one in the order began, or precedes its `previous`. If
    there is none of those either, it is strictly serializable. Both are marked in `wrong` by their positions in the
    order, and `rank` gets each transaction's position.
    """
    misplaced = late = 0
    latest = -1
    for n in range(len(order)):
        rank[order[n]] = n
    for n in range(len(order)):
        t = order[n]
        if ret[t] < latest or (previous[t] >= 0 and rank[previous[t]] > n):
            late += 1
            wrong[n] = 1
        latest = max(latest, call[t])
        fits = True
        for m in range(read_start[t], read_start[t + 1]):
            if current[key_of[reads[m]]] != reads[m]:
                fits = False
        for m in range(write_start[t], write_start[t + 1]):
            version = writes[m]
            key = key_of[version]
            current_version = current[key]
            if row_position[version] == FREE:
                if (
                    row_position[current_version] != FREE
                    and row_position[current_version] != row_start[key + 1] - row_start[key]
                ):
                    fits = False
            elif row_position[version] != row_position[current_version] + 1:
                fits = False
            current[key] = version
        if not fits:
            misplaced += 1
            wrong[n] = 1
    return misplaced, late


use_compiled(globals())
