"""`--cluster ssh --node user@host ...`: nodes are hosts reached over ssh, with passwordless `sudo`.

Clients run on this machine, and connect to the hosts' addresses. The plan, faults and checks are those of all clusters.

Rules of this module
    1. A host needs only Python, tc, iptables, the user's key, and `sudo` without a password. The module `site` copies
       everything else there, and removes it afterwards.
    2. Network faults affect only the traffic between nodes, selected by address. The ssh connection and the clients'
       connections are unaffected.
    3. Each node has its own host, because all nodes use the same ports.
"""
