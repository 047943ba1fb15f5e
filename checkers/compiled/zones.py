"""Decides linearizability of registers whose values are written once, in nearly linear time, for all keys at once.

Contract
    1. The input is reads, writes and compare-and-sets (f, a, b, call, ret and key of
       `checkers.compiled.pairing.OperationColumns`). If a key has two writes of one value, or a write of its initial
       value, it is marked `NOT_UNIQUE` and left to the general search.
    2. A linearizable key gets an order that `check_order` verifies, and a violating key gets the values that clash.
    3. `checkers.linear.registers` allocates the columns and calls the steps.

Arrays
    By operation: `f` is its type (`DIFFERS` is a failed compare-and-set, or *cas*), `a` the value read, written or
    expected, and `b` the new value of a cas. `call` and `ret` are its times; `ret` is `NEVER` if it is indeterminate.

    By value (values are numbered across all keys): `value_key` is its key, `initial` whether it is that key's initial
    value, `writer` the operation that wrote it, and `successor` the cas that replaced it (both -1 for none). `observed`
    is whether an operation that took effect read or expected it. `reads`, `first_ret` and `last_call` are the number,
    the first return and the last call of its reads.

    By key: `status`, and three entries of `clash`: the reason for a violation and the two values involved.

    By block: `zone_f` is its first return, `zone_s` its last call, and `zone_root` its first value.

Theory of operation (Gibbons and Korach 1997, extended to compare-and-set and indeterminate operations)
    1. Indeterminate operations whose value was never observed are dropped (see `checkers.linear.problem`). The others
       took effect, and return at infinity.
    2. A *block* is a write, the reads of its value, the cas from that value, the reads of the new value, and so on. Its
       *root* is the first value. A value is written once, so everything that observed it precedes the next write. Hence
       a block is contiguous in every linearization, and its inner order is forced, except that the reads of one value
       are sorted by their calls. Two cas from one value, a cycle of cas, and a value that was never written are
       violations. The initial value counts as written before everything.
    3. Within a block, each operation must return after the latest call of those before it.
    4. Let f be a block's first return and s its last call. Block A must precede block B iff f_A < s_B. An order of
       blocks that respects this exists iff the relation has no cycle, and any cycle implies one of length two: if m has
       the smallest f on the cycle, then every x on it has a predecessor p with f_m <= f_p < s_x. So m precedes all of
       them, including its own predecessor.
    5. A block's *zone* is [f, s] if f < s (forward), and otherwise [s, f] (backward). A cycle of length two means that
       two forward zones overlap, or that a backward zone lies inside a forward one. One sweep by min(f, s) finds both,
       since the forward zones so far are disjoint, and only the last can reach further. Without a violation, that order
       of blocks is a linearization.
    6. A failed (*refused*) cas shows that the value differed from x. The steps above ignore it, which can only hide
       violations. Afterwards it is inserted into the order, at the first point in its interval at which the value is
       not x. If there is none, another order might still work, so the key is `UNPLACED` and left to the general search.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints
from splitbrain.checkers.compiled.pairing import ADD, CAS, DIFFERS, NEVER, READ, WRITE

#: The status of a key; `FITS` means linearizable, or no problem so far.
FITS, NOT_UNIQUE, VIOLATION, UNPLACED = 0, 1, 2, 3

#: The reasons for a `VIOLATION`: steps 2 (`UNWRITTEN`, `TWO_CAS`, `CAS_CYCLE`), 3 (`BEFORE_CALL`) and 5.
UNWRITTEN, BEFORE_CALL, TWO_CAS, CAS_CYCLE, OVERLAP, INSIDE = 1, 2, 3, 4, 5, 6


def gather(
    f: Ints,
    a: Ints,
    b: Ints,
    call: Ints,
    ret: Ints,
    value_key: Ints,
    initial: Ints,
    status: Ints,
    writer: Ints,
    reads: Ints,
    first_ret: Ints,
    last_call: Ints,
    observed: Ints,
) -> int:
    """Step 1: find each value's writer, reads and observers, and mark keys as `NOT_UNIQUE`. Returns 0.

    `reads`, `first_ret` and `last_call` get the number, the first return and the last call of each value's reads.
    """
    for i in range(len(f)):
        form = f[i]
        if form == READ:
            v = a[i]
            if ret[i] < NEVER and v >= 0:
                reads[v] += 1
                observed[v] = 1
                first_ret[v] = min(first_ret[v], ret[i])
                last_call[v] = max(last_call[v], call[i])
        elif form != DIFFERS:
            v = a[i] if form == WRITE else b[i]
            if initial[v] or writer[v] >= 0:
                status[value_key[v]] = NOT_UNIQUE
            writer[v] = i
            if form == CAS and ret[i] < NEVER:
                observed[a[i]] = 1
    for i in range(len(f)):
        # An indeterminate cas whose new value was observed took effect, so it observed its expected value in turn.
        if f[i] == CAS and ret[i] >= NEVER and observed[b[i]] and status[value_key[b[i]]] == FITS:
            cas = i
            # Each step marks a value, so the walk is bounded by the number of values.
            while f[cas] == CAS and ret[cas] >= NEVER and not observed[a[cas]]:
                observed[a[cas]] = 1
                if writer[a[cas]] < 0:
                    break
                cas = writer[a[cas]]
    return 0


def chain(
    f: Ints,
    a: Ints,
    b: Ints,
    ret: Ints,
    value_key: Ints,
    initial: Ints,
    status: Ints,
    writer: Ints,
    observed: Ints,
    successor: Ints,
    clash: Ints,
) -> int:
    """Step 2: set `successor` to the cas from each value, and record violations. Returns 0.

    ``clash[3 * key:]`` gets the reason and two values; the second is -1 if only one is involved.
    """
    for i in range(len(f)):
        if f[i] != CAS or (ret[i] >= NEVER and not observed[b[i]]):
            continue
        v = a[i]
        key = value_key[v]
        if status[key] != FITS:
            continue
        if writer[v] < 0 and not initial[v]:
            status[key] = VIOLATION
            clash[3 * key] = UNWRITTEN
            clash[3 * key + 1] = v
            clash[3 * key + 2] = -1
        elif successor[v] >= 0:
            status[key] = VIOLATION
            clash[3 * key] = TWO_CAS
            clash[3 * key + 1] = b[successor[v]]
            clash[3 * key + 2] = b[i]
        successor[v] = i
    return 0


def blocks(
    f: Ints,
    b: Ints,
    call: Ints,
    ret: Ints,
    value_key: Ints,
    initial: Ints,
    status: Ints,
    writer: Ints,
    reads: Ints,
    first_ret: Ints,
    last_call: Ints,
    observed: Ints,
    successor: Ints,
    is_visited: Ints,
    zone_f: Ints,
    zone_s: Ints,
    zone_root: Ints,
    clash: Ints,
) -> int:
    """Steps 2 and 3: compute the zone and root of each block, and return the number of blocks.

    `is_visited`, initially all 0, marks the values that are accounted for.
    For `BEFORE_CALL`, `clash` gets the value whose operation returns too early, and the root of its block.
    """
    count = 0
    for root in range(len(writer)):
        key = value_key[root]
        if status[key] != FITS:
            continue
        # A block starts at the initial value or at a plain write. Skip all other values.
        write = writer[root]
        block_first_ret = NEVER
        block_last_call = -1
        if write < 0:
            if not initial[root]:
                if reads[root] > 0:
                    status[key] = VIOLATION
                    clash[3 * key] = UNWRITTEN
                    clash[3 * key + 1] = root
                    clash[3 * key + 2] = -1
                is_visited[root] = 1
                continue
            block_first_ret = -1
        else:
            if ret[write] >= NEVER and not observed[root]:
                is_visited[root] = 1
                continue
            if f[write] == CAS:
                continue
            block_first_ret = ret[write]
            block_last_call = call[write]
        # Walk along the block's chain of cas, value by value. Nothing may return before an earlier member's call.
        value = root
        while status[key] == FITS:
            is_visited[value] = 1
            if reads[value] > 0:
                if first_ret[value] < block_last_call:
                    status[key] = VIOLATION
                block_first_ret = min(block_first_ret, first_ret[value])
                block_last_call = max(block_last_call, last_call[value])
            cas = successor[value]
            if status[key] != FITS or cas < 0:
                break
            if ret[cas] < block_last_call:
                status[key] = VIOLATION
            block_first_ret = min(block_first_ret, ret[cas])
            block_last_call = max(block_last_call, call[cas])
            value = b[cas]
        if status[key] != FITS:
            clash[3 * key] = BEFORE_CALL
            clash[3 * key + 1] = value
            clash[3 * key + 2] = root
            continue
        zone_f[count] = block_first_ret
        zone_s[count] = block_last_call
        zone_root[count] = root
        count += 1
    for root in range(len(writer)):
        key = value_key[root]
        # A value that no block reached was written by a cas whose chain has no root, and so is a cycle.
        if status[key] == FITS and not is_visited[root]:
            status[key] = VIOLATION
            clash[3 * key] = CAS_CYCLE
            clash[3 * key + 1] = root
            clash[3 * key + 2] = -1
    return count


def sweep(
    order: Ints,
    zone_f: Ints,
    zone_s: Ints,
    zone_root: Ints,
    value_key: Ints,
    status: Ints,
    last_forward: Ints,
    clash: Ints,
) -> int:
    """Step 5: find clashing zones; `order` sorts the zones of all keys by min(f, s). Returns 0.

    ``last_forward[key]`` tracks the last forward zone, and is initially -1. `clash` gets the roots of the two blocks.
    """
    for at in range(len(order)):
        zone = order[at]
        key = value_key[zone_root[zone]]
        if status[key] != FITS:
            continue
        forward = last_forward[key]
        if forward >= 0 and zone_f[zone] < zone_s[forward]:
            status[key] = VIOLATION
            clash[3 * key] = OVERLAP if zone_f[zone] < zone_s[zone] else INSIDE
            clash[3 * key + 1] = zone_root[forward]
            clash[3 * key + 2] = zone_root[zone]
        elif zone_f[zone] < zone_s[zone]:
            last_forward[key] = zone
    return 0


def order_blocks(
    order: Ints,
    zone_root: Ints,
    b: Ints,
    value_key: Ints,
    status: Ints,
    writer: Ints,
    successor: Ints,
    read_start: Ints,
    read_list: Ints,
    out: Ints,
) -> int:
    """Step 5: write the operations to `out`, block by block, and return their number.

    ``read_list[read_start[v]:read_start[v + 1]]`` are the reads of value v, sorted by their calls.
    """
    length = 0
    for at in range(len(order)):
        v = zone_root[order[at]]
        if status[value_key[v]] != FITS:
            continue
        if writer[v] >= 0:
            out[length] = writer[v]
            length += 1
        while True:
            for r in range(read_start[v], read_start[v + 1]):
                out[length] = read_list[r]
                length += 1
            cas = successor[v]
            if cas < 0:
                break
            out[length] = cas
            length += 1
            v = b[cas]
    return length


def check_order(
    out: Ints,
    f: Ints,
    a: Ints,
    b: Ints,
    call: Ints,
    ret: Ints,
    key: Ints,
    status: Ints,
    value: Ints,
    latest_call: Ints,
    is_ordered: Ints,
) -> int:
    """Verify the order `out` against the operations alone. Return 0, or -1 - i if operation i does not fit.

    ``value[key]`` tracks the key's value, from its initial one. ``latest_call[key]``, initially -1, tracks the latest
    call in the order so far. ``is_ordered[i]``, initially 0, marks the operations that the order contains.
    """
    for at in range(len(out)):
        i = out[at]
        k = key[i]
        if status[k] != FITS:
            continue
        if is_ordered[i] or ret[i] < latest_call[k]:
            return -1 - i
        is_ordered[i] = 1
        latest_call[k] = max(latest_call[k], call[i])
        if f[i] == ADD:
            value[k] += a[i]
            continue
        # A read or cas must find the value `a`, and a failed cas must find another one.
        if f[i] != WRITE and (value[k] != a[i]) != (f[i] == DIFFERS):
            return -1 - i
        if f[i] == WRITE:
            value[k] = a[i]
        elif f[i] == CAS:
            value[k] = b[i]
    for i in range(len(f)):
        # Every completed operation must be in the order, except a read that constrains nothing.
        is_unconstrained = f[i] == READ and a[i] < 0
        if status[key[i]] == FITS and ret[i] < NEVER and not is_ordered[i] and not is_unconstrained:
            return -1 - i
    return 0


def index_reads(f: Ints, a: Ints, ret: Ints, at: Ints, read_list: Ints) -> int:
    """Fill `read_list`, grouped by value; ``at[v]`` is initially the start of value v's group. Returns 0."""
    for i in range(len(f)):
        if f[i] == READ and a[i] >= 0 and ret[i] < NEVER:
            read_list[at[a[i]]] = i
            at[a[i]] += 1
    return 0


def locate(out: Ints, key: Ints, key_start: Ints, position: Ints) -> int:
    """Set `position` to each operation's position within the order of its key. Returns 0."""
    for at in range(len(out)):
        position[out[at]] = at - key_start[key[out[at]]]
    return 0


def bounds(
    refused: Ints,
    by_ret: Ints,
    position: Ints,
    call: Ints,
    ret: Ints,
    key: Ints,
    so_far: Ints,
    after: Ints,
) -> int:
    """Step 6: set ``after[r]`` to the number of its key's ordered operations that must precede the r-th refused cas.

    `refused` is sorted by call, and `by_ret` by return. `position` is from `locate`, with -1 for operations that are
    not in the order. `so_far` is scratch space with a zero for each key.
    """
    at = 0
    for r in range(len(refused)):
        i = refused[r]
        while at < len(by_ret) and ret[by_ret[at]] < call[i]:
            j = by_ret[at]
            so_far[key[j]] = max(so_far[key[j]], position[j] + 1)
            at += 1
        after[r] = so_far[key[i]]
    return 0


def bounds_above(
    refused: Ints,
    by_call: Ints,
    position: Ints,
    call: Ints,
    ret: Ints,
    key: Ints,
    so_far: Ints,
    before: Ints,
) -> int:
    """Step 6: set ``before[r]`` to the number of its key's ordered operations that may precede the r-th refused cas.

    `refused` is sorted by return and `by_call` by call, both latest first. ``so_far[key]`` is initially the number of
    the key's ordered operations.
    """
    at = 0
    for r in range(len(refused)):
        i = refused[r]
        while at < len(by_call) and call[by_call[at]] > ret[i]:
            j = by_call[at]
            if position[j] >= 0 and position[j] < so_far[key[j]]:
                so_far[key[j]] = position[j]
            at += 1
        before[r] = so_far[key[i]]
    return 0


def place_refused(
    refused: Ints,
    by_ret: Ints,
    out: Ints,
    key_start: Ints,
    f: Ints,
    a: Ints,
    b: Ints,
    call: Ints,
    ret: Ints,
    key: Ints,
    status: Ints,
    after: Ints,
    before: Ints,
    initial_value: Ints,
    floor: Ints,
    gap: Ints,
) -> int:
    """Step 6: set ``gap[r]`` to the number of its key's ordered operations that precede the r-th refused cas.

    `refused` is sorted by call, and `by_ret` sorts its indexes by return. A refused cas must also follow the refused
    ones that returned before its call; ``floor[key]``, initially 0, tracks their latest gap. The order of key k is
    ``out[key_start[k]:key_start[k + 1]]``.
    """
    returned_count = 0
    for r in range(len(refused)):
        i = refused[r]
        k = key[i]
        while returned_count < len(by_ret) and ret[refused[by_ret[returned_count]]] < call[i]:
            earlier = by_ret[returned_count]
            floor[key[refused[earlier]]] = max(floor[key[refused[earlier]]], gap[earlier])
            returned_count += 1
        if status[k] != FITS:
            continue
        # Take the first allowed gap at which the register does not hold the value that the cas expected.
        at = max(after[r], floor[k])
        chosen_gap = -1
        while at <= before[r] and chosen_gap < 0:
            value = initial_value[k]
            if at > 0:
                j = out[key_start[k] + at - 1]
                value = b[j] if f[j] == CAS else a[j]
            if value != a[i]:
                chosen_gap = at
            at += 1
        if chosen_gap < 0:
            status[k] = UNPLACED
        gap[r] = chosen_gap
    return 0


use_compiled(globals())
