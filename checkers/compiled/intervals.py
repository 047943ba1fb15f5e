"""Finds register responses that no order can explain, in nearly linear time, even if values are written repeatedly.

This check only refutes. The conflicting operations are a proof by themselves, and any other key is left to the search.
Each operation is a row of parallel columns (`checkers.compiled.pairing.OperationColumns`), in the order of the calls.
`f` is its type, `a` the value read (-1 if unknown), written or expected, and `b` the new value of a compare-and-set.
`DIFFERS` is the type of a failed compare-and-set. `call` and `ret` are its times; `ret` is `NEVER` if the outcome is
indeterminate. `by_ret` lists the rows in the order of their returns.

Theory of operation
    Let r be a read of v, or a compare-and-set that expected v. In a linearization, the last write w before r wrote v
    (the initial value counts as written before everything). So w was called before r returned. An operation x *shows*
    a value if it certainly read, wrote or expected it. No x that shows another value u can lie wholly between w and r:

        |-- w: write v --|   |-- x: shows u --|   |-- r: read v --|

    The register would hold u after w and before r, so another write of v would come after w.

    Hence r is impossible if every write of v that was called before r returned had itself returned before the latest
    call of such an x, or if there is no such write. `shown_before` finds that latest call by a sweep over the returns,
    keeping the best two distinct values for each key. `unseen` finds the latest return among the writes of v by a sweep
    over the calls. Indeterminate operations may be writes that never return, but they show nothing.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Ints
from splitbrain.checkers.compiled.pairing import CAS, DIFFERS, NEVER, READ, WRITE
from splitbrain.checkers.compiled.zones import FITS, VIOLATION

#: Sentinel times for `unseen`: no write of the value yet, and no other value shown yet. An initial value has time -1.
UNWRITTEN_SO_FAR, NOTHING_SHOWN = -3, -2


def shown_before(
    f: Ints, a: Ints, b: Ints, call: Ints, ret: Ints, key: Ints, by_ret: Ints,
    shown_value: Ints, shown_call: Ints, shown_row: Ints, intervening: Ints,
) -> int:  # fmt: skip
    """For each read or compare-and-set i, set ``intervening[i]`` to the operation x of the module docstring.

    That is the last called of the operations that returned before i's call and showed another value; the entry stays -1
    if there is none. Always returns 0.

    The `shown_` arrays are scratch space, initially -2. Their entry ``2 * key`` has the value, call time and row of the
    last called operation that showed a value. The next entry has the same for the last one that showed another value.
    """
    at = 0
    for i in range(len(f)):
        # Record the values shown by each operation j that returned before i was called.
        while at < len(by_ret) and ret[by_ret[at]] < call[i]:
            j = by_ret[at]
            at += 1
            if f[j] == DIFFERS or a[j] < 0:
                continue
            k = key[j]
            for part in range(2 if f[j] == CAS else 1):
                value = a[j] if part == 0 else b[j]
                newest, runner_up = 2 * k, 2 * k + 1
                if call[j] > shown_call[newest]:
                    if shown_value[newest] != value:
                        shown_value[runner_up] = shown_value[newest]
                        shown_call[runner_up] = shown_call[newest]
                        shown_row[runner_up] = shown_row[newest]
                    shown_value[newest] = value
                    shown_call[newest] = call[j]
                    shown_row[newest] = j
                elif shown_value[newest] != value and call[j] > shown_call[runner_up]:
                    shown_value[runner_up] = value
                    shown_call[runner_up] = call[j]
                    shown_row[runner_up] = j
        if (f[i] == READ or f[i] == CAS) and a[i] >= 0 and ret[i] < NEVER:
            # Take the key's latest entry, or its second entry if the latest shows i's own value.
            best = 2 * key[i] + (1 if shown_value[2 * key[i]] == a[i] else 0)
            if shown_call[best] >= 0:
                intervening[i] = shown_row[best]
    return 0


def unseen(
    f: Ints, a: Ints, b: Ints, call: Ints, ret: Ints, key: Ints, by_ret: Ints, intervening: Ints,
    write_ret: Ints, writer: Ints, status: Ints, evidence: Ints,
) -> int:  # fmt: skip
    """Find reads of a value that was not written again after the `intervening` operation; count the refuted keys.

    Only keys that the zones algorithm (`checkers.compiled.zones`) left undecided are examined. A refuted key gets the
    status `VIOLATION`, and ``evidence[3 * key:]`` gets three rows: the read, the write, and the intervening operation.

    For each value, `write_ret` tracks the latest return of a write, and `writer` that write's row. Initially
    `write_ret` must be -1 for initial values and `UNWRITTEN_SO_FAR` for others, and `writer` all -1.
    """
    refuted = 0
    at = 0
    for n in range(len(by_ret)):
        i = by_ret[n]
        if ret[i] >= NEVER:
            break
        # Record the writes that were called before i returned.
        while at < len(f) and call[at] < ret[i]:
            if f[at] == WRITE or f[at] == CAS:
                written_value = a[at] if f[at] == WRITE else b[at]
                if ret[at] > write_ret[written_value]:
                    write_ret[written_value] = ret[at]
                    writer[written_value] = at
            at += 1
        k = key[i]
        if status[k] == FITS or status[k] == VIOLATION or (f[i] != READ and f[i] != CAS) or a[i] < 0:
            continue
        intervening_call = call[intervening[i]] if intervening[i] >= 0 else NOTHING_SHOWN
        if write_ret[a[i]] <= intervening_call:
            status[k] = VIOLATION
            evidence[3 * k] = i
            evidence[3 * k + 1] = writer[a[i]]
            evidence[3 * k + 2] = intervening[i]
            refuted += 1
    return refuted


use_compiled(globals())
