# A node of the reference system, and the helper container of any other image. `splitbrain images build` brings the
# code and its libraries; only Debian packages that the base lacks are fetched here.
ARG BASE=python:3.11-slim
FROM ${BASE}
# For faults: tc and iptables, where the base image does not have them yet.
RUN command -v tc >/dev/null && command -v iptables >/dev/null \
 || { apt-get update && apt-get install -y --no-install-recommends iproute2 iptables && rm -rf /var/lib/apt/lists/*; }
# The libraries for clock and disk faults. Other faults work without them, so a failure only leaves its reason.
# Without a compiler, those that the user's machine has compiled will do, if they fit the image's C library.
COPY shim-sources /usr/src/shims
RUN mkdir -p /opt/splitbrain/shims && cd /opt/splitbrain/shims || exit 1; \
 command -v cc >/dev/null || { apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev && added=1; }; \
 for kind in clock disk; do \
   if command -v cc >/dev/null; then python3 /usr/src/shims/shim.py $kind . 2>$kind.error && rm $kind.error; \
   elif python3 -c "import ctypes; ctypes.CDLL('/usr/src/shims/prebuilt/libsb$kind.so')" 2>/dev/null; then \
     cp /usr/src/shims/prebuilt/libsb$kind.so .; \
   else echo "its base has no C compiler, and none could be installed" >$kind.error; fi; \
 done; \
 [ -z "$added" ] || { apt-get purge -y --auto-remove gcc libc6-dev && rm -rf /var/lib/apt/lists/*; }
COPY packages /opt/splitbrain
ENV PYTHONPATH=/opt/splitbrain PYTHONUNBUFFERED=1
# The libraries are loaded once, to be sure that they fit the image. The node's data, and the place
# where it is told to start again, belong to the user that it runs as.
RUN python3 -m compileall -q /opt/splitbrain && python3 -c "import splitbrain.raft.server, splitbrain.nemesis.linux.fork_server" \
 && for library in /opt/splitbrain/shims/*.so; do [ ! -e "$library" ] || python3 -c \
    "import ctypes, sys; ctypes.CDLL(sys.argv[1])" "$library" || exit 1; done \
 && python3 -S -m splitbrain.nemesis.linux.launcher_files \
 && mkdir /data /run/splitbrain-control && chown 10001:10001 /data /run/splitbrain-control
VOLUME /data
EXPOSE 7000 8000
USER 10001:10001
CMD ["python3", "-m", "splitbrain.raft", "--help"]
