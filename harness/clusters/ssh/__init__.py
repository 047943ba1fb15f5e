"""`--cluster ssh --node user@host ...`: nodes are hosts reached over ssh, with passwordless `sudo`.

Rules of this module
    1. Nothing has to be prepared on a host but Python, tc, iptables, a key of ours, and `sudo` without a password;
       `site` brings all else and removes it.
    2. Only what nodes say to each other is disturbed, by address: our own connection and the clients' are not.
    3. Hosts are one machine each: two nodes on one would want the same ports.

Theory of operation
    Clients dial the hosts' addresses from here. The plan, the faults and the checks are those of all clusters.
"""
