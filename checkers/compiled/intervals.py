"""Finds register responses that no order can explain, in nearly linear time, even if values are written repeatedly.

This check only refutes. The conflicting operations are a proof by themselves, and any other key is left to the search.
The columns f, a, b, call, ret and key are those of `checkers.compiled.pairing.OperationColumns`.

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
UNWRITTEN_SO_FAR, NOTHING = -3, -2


def shown_before(
    f: Ints, a: Ints, b: Ints, call: Ints, ret: Ints, key: Ints, by_ret: Ints,
    values: Ints, calls: Ints, places: Ints, other: Ints,
) -> int:  # fmt: skip
    """Set ``other[i]`` to the last called of the operations that returned before i's call and showed another value.

    ``other[i]`` stays -1 if there is none. `values`, `calls` and `places` are scratch space with two entries for each
    key, initially -2. Returns 0.
    """
    at = 0
    for i in range(len(f)):
        while at < len(by_ret) and ret[by_ret[at]] < call[i]:
            j = by_ret[at]
            at += 1
            if f[j] == DIFFERS or a[j] < 0:
                continue
            k = key[j]
            for part in range(2 if f[j] == CAS else 1):
                value = a[j] if part == 0 else b[j]
                first, second = 2 * k, 2 * k + 1
                if call[j] > calls[first]:
                    if values[first] != value:
                        values[second] = values[first]
                        calls[second] = calls[first]
                        places[second] = places[first]
                    values[first] = value
                    calls[first] = call[j]
                    places[first] = j
                elif values[first] != value and call[j] > calls[second]:
                    values[second] = value
                    calls[second] = call[j]
                    places[second] = j
        if (f[i] == READ or f[i] == CAS) and a[i] >= 0 and ret[i] < NEVER:
            best = 2 * key[i] + (1 if values[2 * key[i]] == a[i] else 0)
            if calls[best] >= 0:
                other[i] = places[best]
    return 0


def unseen(
    f: Ints, a: Ints, b: Ints, call: Ints, ret: Ints, key: Ints, by_ret: Ints, other: Ints,
    latest: Ints, writer: Ints, status: Ints, found: Ints,
) -> int:  # fmt: skip
    """Refute keys that the zones algorithm left undecided, and return their number.

    Each gets the status `VIOLATION`, and ``found[3 * key:]`` gets the fields of a `checkers.linear.intervals.Stale`.
    Initially ``latest[v]`` must be -1 for initial values and `UNWRITTEN_SO_FAR` for others, and `writer` all -1.
    """
    refuted = 0
    at = 0
    for n in range(len(by_ret)):
        i = by_ret[n]
        if ret[i] >= NEVER:
            break
        while at < len(f) and call[at] < ret[i]:
            if f[at] == WRITE or f[at] == CAS:
                wrote = a[at] if f[at] == WRITE else b[at]
                if ret[at] > latest[wrote]:
                    latest[wrote] = ret[at]
                    writer[wrote] = at
            at += 1
        k = key[i]
        if status[k] == FITS or status[k] == VIOLATION or (f[i] != READ and f[i] != CAS) or a[i] < 0:
            continue
        since = call[other[i]] if other[i] >= 0 else NOTHING
        if latest[a[i]] <= since:
            status[k] = VIOLATION
            found[3 * k] = i
            found[3 * k + 1] = writer[a[i]]
            found[3 * k + 2] = other[i]
            refuted += 1
    return refuted


use_compiled(globals())
