"""Maelstrom's nodes on our simulated network: any program that speaks JSON on its standard input and output.

Theory of operation
    A node is a real process; all else is simulated on virtual time (`harness.sim`): the network between nodes, the
    services, the clients, the faults. So runs, plans, histories, shrinking and reports are those of every other system.

    The clock of the run stands while a node computes. When a message is due, it is written to the node's standard
    input, and the run waits until the node is *idle*: every thread of it is blocked (`idle`). What it wrote until then
    was sent at that very moment of virtual time, however long it took in truth. Then time jumps to the next event.

    A node may have timers of its own, which follow the real clock. While one of its threads waits with a time-out,
    virtual time goes on no faster than real time (`pace`): gossip every 100 ms ticks every 100 ms of the run. While all
    nodes wait for input alone, nothing is waited for, and a test of 20 s takes as long as the nodes compute.

What a seed fixes
    The operations, the faults, and the fate of each message: its delay, whether it is lost or comes twice. That
    depends on where it comes from and goes to, on what it says, and on how often that was said before on this link, not
    on the moment at which a process wrote it (`network`). A node that answers by its input alone goes the same way
    each time.

What a seed does not fix
    What nodes draw by themselves (random numbers, clocks), the order in which threads of one node run, and at what
    moment a timer fires, to about a millisecond.

Rules of this package
    1. A message is a line of JSON. Any other line ends the run with an error that quotes it, says what the protocol
       requires, and shows the tail of the node's stderr.
    2. Every process that was started, with its children, is gone when the run is over, on every way out.

The workloads are in `harness.workloads.maelstrom`, and the clients in `harness.systems.maelstrom`.
"""
