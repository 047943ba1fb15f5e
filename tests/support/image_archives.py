"""Writes archives as `docker save` does, or in the OCI layout, without a Docker engine."""

import gzip
import hashlib
import io
import json
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

TIME_S = 1_600_000_000
PASSWD = "root:x:0:0::/root:/bin/sh\napp:x:70:71::/home/app:/bin/sh\n"
GROUP = "root:x:0:\napp:x:71:\nextra:x:72:app\n"


def entry(name, content=None, *, mode=0o755, owner=(0, 0), link=None, hard_link=None):
    """A regular file; without content, a directory or a link."""
    info = tarfile.TarInfo(name)
    info.mode, (info.uid, info.gid), info.mtime = mode, owner, TIME_S
    if link or hard_link:
        info.type, info.linkname = tarfile.SYMTYPE if link else tarfile.LNKTYPE, str(link or hard_link)
    elif content is None:
        info.type = tarfile.DIRTYPE
    return info, content.encode() if isinstance(content, str) else content or b""


def _tar(entries):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for info, content in entries:
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def write_archive(file, *layers, tag="test:1", compressed=False, description=None, **config):
    blobs = [_tar(layer) for layer in layers]
    digests = [f"sha256:{hashlib.sha256(blob).hexdigest()}" for blob in blobs]
    rootfs = {"type": "layers", "diff_ids": digests}
    whole = {"architecture": "amd64", "os": "linux", "config": config, "rootfs": rootfs} | (description or {})
    files = {
        f"{number}/layer.tar": gzip.compress(one) if compressed else one for number, one in enumerate(blobs)
    }
    manifest = [{"Config": "config.json", "RepoTags": [tag], "Layers": list(files)}]
    files |= {"config.json": json.dumps(whole), "manifest.json": json.dumps(manifest)}
    Path(file).write_bytes(_tar(entry(name, content) for name, content in files.items()))
    return file


class OciLayout:
    """The blobs of an OCI archive. Each method that adds one returns its descriptor."""

    def __init__(self):
        self.blobs = {}

    def blob(self, content):
        data = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        self.blobs[digest] = data
        return {"digest": digest, "size": len(data)}

    def image(self, layer, compress=bytes, **platform):
        rootfs = {"diff_ids": [f"sha256:{hashlib.sha256(_tar(layer)).hexdigest()}"]}
        config = self.blob({"os": "linux", "architecture": "amd64", "rootfs": rootfs} | platform)
        return self.blob({"config": config, "layers": [self.blob(compress(_tar(layer)))]})

    def index(self, *manifests):
        return self.blob({"manifests": manifests})

    def write(self, file, *manifests, compress=bytes):
        files = [entry(f"./blobs/{digest.replace(':', '/')}", data) for digest, data in self.blobs.items()]
        file.write_bytes(
            compress(_tar([*files, entry("./index.json", json.dumps({"manifests": manifests}))]))
        )
        return file


def accounts():
    return [entry("etc/passwd", PASSWD, mode=0o644), entry("etc/group", GROUP, mode=0o644)]


def programs(*names):
    """Programs of this machine in /bin, with their libraries."""
    files = {f"bin/{Path(name).name}": shutil.which(name) for name in names}
    listing = subprocess.run(["ldd", *files.values()], capture_output=True, text=True, check=False).stdout
    files |= {path[1:]: path for path in re.findall(r"(/\S+) \(", listing)}
    return [entry(name, Path(path).read_bytes()) for name, path in files.items()]
