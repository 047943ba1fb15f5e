#!/usr/bin/env python3
import json
import sys

for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    if body["type"] == "init":
        me = body["node_id"]
        answer = {"type": "init_ok"}
    else:
        answer = {"type": "echo_ok", "echo": body["echo"]}
    answer["in_reply_to"] = body["msg_id"]
    print(json.dumps({"src": me, "dest": message["src"], "body": answer}), flush=True)
