"""Maelstrom's nodes on our simulated network: any program that speaks JSON on its standard input and output.

Theory of operation
    A node is a real process; all else is simulated on virtual time (`harness.sim`): the network between nodes, the
    services, the clients, the faults. So runs, plans, histories, shrinking and reports are those of every other system.

    The clock of the run stands while a node computes. When a message is due, it is written to the node's standard
    input, and the run waits until the node is *idle*: every thread of it is blocked (`pace`). What it wrote until then
    was sent at that very moment of virtual time, however long it took in truth. Then time jumps to the next event.

    A node's own clocks, timers and random numbers come from the simulator too (`virtual_time`). Where the machine does
    not allow that, they are the machine's, and a run keeps step with real time while a node has a timer (`real_time`).

What the seed controls
    The operations, the faults, and the fate of each message: its delay, and whether it is lost or duplicated. That
    depends on the message's link, its content, and how often the same content was sent on that link before, not on the
    moment at which a process wrote it (`network`). On virtual time the seed also controls the nodes' clocks, random
    numbers, and the order of their threads at system calls.

Rules of this package
    1. A message is a line of JSON. Any other line ends the run with an error that quotes it, says what the protocol
       requires, and shows the tail of the node's stderr.
    2. Every process that was started, with its children, is gone when the run is over, on every way out.

The workloads are in `harness.workloads.maelstrom`, and the clients in `harness.systems.maelstrom`.
"""
