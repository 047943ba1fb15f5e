"""Linearizes registers in the order of their revisions, directly on columns.

This proves only the common case: a key that does not fit goes to `checkers.linear.revisions`. A change must have a
higher revision than the one before it, and a read or a failed cas the revision of the last change; before the first
change, that is 0.

An operation without a revision gets a guess, which the model allows for any revision that fits. An indeterminate
change gets the first revision at which a read saw its value, and is left out if none did. Any other gets 0.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, full, sort_order, take
from splitbrain.checkers.compiled.events import F_SHIFT, HAS_REVISION, NIL, OK, WORD_MASK, EventTable
from splitbrain.checkers.compiled.pairing import CAS, DIFFERS, NEVER, READ, WRITE, Pairs
from splitbrain.checkers.compiled.zones import UNPLACED


def row_revisions(
    pairs: Pairs, origin: Ints, f: Ints, a: Ints, b: Ints, ret: Ints, value_count: int
) -> Column:
    """Return the revision of each row; -1 for an indeterminate one that is left out."""
    column: Column = full(len(origin), -1)
    revision: Ints = column
    first_seen: Ints = full(value_count, NEVER)
    for i in range(len(origin)):
        if ret[i] != NEVER:
            place = pairs.completion.items[origin[i]]
            has_revision = pairs.table.label.items[place] & HAS_REVISION != 0
            revision[i] = pairs.table.revision.items[place] if has_revision else 0
            if f[i] == READ:
                first_seen[a[i]] = min(first_seen[a[i]], revision[i])
    for i in range(len(origin)):
        if ret[i] == NEVER and f[i] != READ:
            seen = first_seen[b[i] if f[i] == CAS else a[i]]
            revision[i] = -1 if seen == NEVER else seen
    return column


def order_by_revisions(
    revision: Ints, f: Ints, a: Ints, b: Ints, call: Ints, ret: Ints, key: Ints, value: Ints, status: Ints
) -> Column:
    """Return the rows in order, and set the `status` of each key that does not fit to `UNPLACED`.

    ``value[key]`` tracks the key's value, from its initial one.
    """
    # The rows are in the order of their calls. The sort is stable, and so puts each change before its readers.
    rows: Vector = Vector()
    for turn in range(2):
        for i in range(len(f)):
            if (f[i] in (WRITE, CAS)) == (turn == 0) and (ret[i] != NEVER or revision[i] >= 0):
                rows.append(i)
    column: Column = take(rows.column(), sort_order(take(revision, rows.column())))
    order: Ints = column
    last_revision: Ints = full(len(status), 0)
    latest_call: Ints = full(len(status), -1)
    for at in range(len(order)):
        i = order[at]
        k = key[i]
        is_change, written = f[i] in (WRITE, CAS), b[i] if f[i] == CAS else a[i]
        if (
            ret[i] < latest_call[k]
            or (revision[i] <= last_revision[k] if is_change else revision[i] != last_revision[k])
            or (f[i] != WRITE and (value[k] != a[i]) != (f[i] == DIFFERS))
            or (ret[i] == NEVER and written == value[k])  # such a delete would be no change
        ):
            status[k] = UNPLACED
        latest_call[k] = max(latest_call[k], call[i])
        if is_change:
            last_revision[k], value[k] = revision[i], written
    return column


def revisions_rise(pairs: Pairs, forms: Ints, by_key: bool, skips_absent: bool) -> bool:
    """Prove that `checkers.workloads.revisions` finds no anomaly; False proves nothing.

    `forms` maps the word of each f to `WRITE` for a change, `READ` for another operation on one key, or -1. It is
    stricter than that checker, since it takes events with equal times in their listed order.
    """
    table: EventTable = pairs.table
    operation_at: Ints = full(table.label.size, -1)
    for operation in range(pairs.invocation.size):
        operation_at[pairs.invocation.items[operation]] = operation
        if pairs.outcome(operation) == OK:
            operation_at[pairs.completion.items[operation]] = operation
    keys: Numbering = Numbering()
    created: Numbering = Numbering()
    highest_of_key: Ints = full(pairs.invocation.size, -NEVER)
    floor: Ints = full(
        pairs.invocation.size, 0
    )  # the highest revision that had been returned at its invocation
    highest = -NEVER
    for place in range(len(operation_at)):
        operation = operation_at[place]
        if operation < 0:
            continue
        invoked_at = pairs.invocation.items[operation]
        form = forms[(table.label.items[invoked_at] >> F_SHIFT) & WORD_MASK]
        key = keys.number(0, table.key.items[invoked_at])
        if form < 0:
            return False
        if place == invoked_at:
            floor[operation] = highest_of_key[key] if by_key and form == READ else highest
            continue
        if table.label.items[place] & HAS_REVISION == 0:
            continue
        revision = table.revision.items[place]
        if skips_absent and form == READ and revision == 0 and table.value.items[place] == NIL:
            continue
        if revision < floor[operation]:
            return False
        if form == WRITE:
            if revision == floor[operation] or created.find(0, revision) >= 0:
                return False
            created.number(0, revision)
        highest = max(highest, revision)
        highest_of_key[key] = max(highest_of_key[key], revision)
    return highest != -NEVER


use_compiled(globals())
