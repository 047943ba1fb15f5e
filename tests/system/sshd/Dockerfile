# A host for the tests of --cluster ssh: sshd, and a user who may use sudo without a password.
ARG BASE=splitbrain-node
FROM ${BASE}
USER 0:0
# One step, since some storage drivers compare the whole file system after each.
RUN { command -v sudo >/dev/null && [ -x /usr/sbin/sshd ]; } || { apt-get update \
 && apt-get install -y --no-install-recommends openssh-server sudo && rm -rf /var/lib/apt/lists/*; } \
 && rm -rf /opt/splitbrain /etc/ssh/ssh_host_*_key* && ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key \
 && useradd --create-home --shell /bin/sh tester && echo 'tester ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/tester \
 && install -d -o tester -m 700 /home/tester/.ssh && mkdir -p /run/sshd
ENV PYTHONPATH=
CMD ["/usr/sbin/sshd", "-D", "-e"]
