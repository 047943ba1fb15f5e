"""`--cluster local`: nodes are processes of this machine, each in a network namespace of its own.

`nemesis.linux.netns` creates the network, and `nemesis.linux.network` injects its faults with tc or a packet queue.
Kills and pauses are signals. The `LD_PRELOAD` shims for clocks and disks are loaded only if the plan has such a fault.
Clients connect from the bridge, outside the links between nodes, so they reach a node that is cut off from its peers.
The nodes' data directories are in the run directory. Each node has its own /tmp, /var/tmp and /dev/shm.

Before a run, `provider.probe` tests what the machine supports, and `provider.check` rejects any other fault.

Each node has a session of its own, so signals from the terminal do not reach it. The kernel kills it when this process
exits, in any way (PR_SET_PDEATHSIG).
"""
