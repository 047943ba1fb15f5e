"""MinIO: splitbrain sweep --cluster virtual --system minio_cluster.py:Minio --nodes 3."""

import hashlib
import hmac
import http.client
import time

import splitbrain

USER, PASSWORD = "tester", "only-a-test"


def request(db, method, path, body=b"", headers=()):
    """Send one signed S3 request, and return its status, ETag and body."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{now[:8]}/us-east-1/s3/aws4_request"
    signed = {"host": f"{db.host}:{db.port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    text = "\n".join(
        [method, path, "", *(f"{k}:{v}" for k, v in signed.items()), "", ";".join(signed), "UNSIGNED-PAYLOAD"]
    )
    key = f"AWS4{PASSWORD}".encode()
    for part in [
        *scope.split("/"),
        f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(text.encode()).hexdigest()}",
    ]:
        key = hmac.digest(key, part.encode(), "sha256")
    authorization = (
        f"AWS4-HMAC-SHA256 Credential={USER}/{scope}, SignedHeaders={';'.join(signed)}, Signature={key.hex()}"
    )
    db.request(method, path, body, {**signed, **dict(headers), "Authorization": authorization})
    response = db.getresponse()
    data = response.read()
    if response.status not in (200, 204) and not any(
        code in data for code in (b"NoSuchKey", b"BucketAlreadyOwnedByYou")
    ):
        raise RuntimeError(f"{response.status} {data[39:130]}")
    return response.status, response.getheader("ETag"), data


class Minio(splitbrain.System):
    port = 9000
    serves_with_majority = False  # the quorum follows from the erasure code
    bypasses_libc = True
    environment = {
        "MINIO_ROOT_USER": USER,
        "MINIO_ROOT_PASSWORD": PASSWORD,
        "MINIO_CI_CD": "1",
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CALLHOME_ENABLE": "off",
    }

    def start(self, node):
        drives = [
            f"http://{address}:9000{node.data}/drive".replace(f"/{node.name}/", f"/{name}/")
            for name, address in node.nodes.items()
        ]
        return ["minio", "server", "--certs-dir", "certs", "--address", f"{node.address}:9000", *drives]

    def form(self, node):
        request(self.connect(node, 5), "PUT", "/test")

    def connect(self, node, timeout_s):
        db = http.client.HTTPConnection(node.address, self.port, timeout=timeout_s)
        db.connect()
        return db

    def read(self, db, key):
        status, _, data = request(db, "GET", f"/test/{key}")
        return int(data) if status == 200 else None

    def write(self, db, key, value):
        assert request(db, "PUT", f"/test/{key}", str(value).encode())[0] == 200

    def delete(self, db, key):
        request(db, "DELETE", f"/test/{key}")
