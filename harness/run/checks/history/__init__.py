"""Was the history correct?

    c1  write x=1  ok
    c2  read x     ok, null     ->  linearizable: invalid (stale read)

The *history* is the clients' operations, and the faults. A *model* says what a correct object does, one operation at a
time. A *checker* looks for anomalies in another way. The *final reads* end a history, after all faults are healed. A
*delayed effect* is one that comes after the response to its operation.
"""
