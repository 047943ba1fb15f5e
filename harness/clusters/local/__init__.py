"""`--cluster local`: nodes are processes of this machine, each in a network namespace of its own.

Rules of this module
    1. What the machine can do is tried before the run (`probe`), in a network made for that; a fault that it
       cannot do is refused (`check`) before anything of the run exists.
    2. Nodes hear nothing of the terminal (a session of their own), and end with this process however it ends
       (the kernel kills them: PR_SET_PDEATHSIG).
    3. The libraries that shift clocks and break disks are put in front of a node only where the plan has such a
       fault.

Theory of operation
    `nemesis.linux.netns` makes the network, `nemesis.linux.network` breaks it by tc or by a queue of packets, signals
    do the rest. Clients talk to nodes from the bridge's side: no rule ever names it, so they reach a node that is cut
    off from its peers. The data directories of nodes stay in the run's directory.
"""
