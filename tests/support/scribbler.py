"""A store that loses its data at each restart, and whose nodes first run the shell script `script`.

Each line of its output goes to the node's log, after `seen: `.
"""

import json
import socket
import sys

if __name__ == "__main__":
    values = {}
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((sys.argv[1], 7000))
        while True:
            request, client = server.recvfrom(4096)
            key, *value = json.loads(request)
            if value:
                values[key] = value[0]
            server.sendto(json.dumps(values.get(key)).encode(), client)

import splitbrain


class Scribbler(splitbrain.System):
    port, failover_s, restart_s = 7000, 0, 0.3
    script = "true"

    def start(self, node):
        script = f'NODE={node.name}; ({self.script}) 2>&1 | sed "s/^/seen: /"; exec "$@"'
        return ["sh", "-c", script, "sh", node.python, "-S", __file__, node.address]

    def connect(self, node, timeout_s):
        return node.address

    def request(self, address, *words):
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.settimeout(0.2)
            link.connect((address, self.port))
            link.send(json.dumps(words).encode())
            return json.loads(link.recv(4096))

    def leads(self, node):
        self.request(node.address, "status")
        return node.number == 1

    def read(self, address, key):
        return self.request(address, key)

    def write(self, address, key, value):
        self.request(address, key, value)
