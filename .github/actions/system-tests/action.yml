name: system tests
description: Installs the servers and images that system tests need on Ubuntu, and runs a target of make as root.
inputs:
  target: { description: the target with its variables, required: true }
  packages: { description: further packages from Ubuntu }
  conda: { description: further packages from conda-forge }
runs:
  using: composite
  steps:
    - shell: bash
      env:
        PACKAGES: ${{ inputs.packages }}
        CONDA_PACKAGES: ${{ inputs.conda }}
      run: |
        sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0 # some tests give up root
        sudo apt-get update
        sudo apt-get install -y docker-compose etcd-server fuse3 gdb haproxy \
          musl-tools postgresql redis-server user-mode-linux $PACKAGES
        PATH="$HOME/micromamba-bin:$PATH" .ci/prepare servers $CONDA_PACKAGES
        docker build --tag splitbrain-base - <<'END' # docker/make-base needs Debian's package sources
        FROM debian:12-slim
        RUN apt-get update && apt-get install -y --no-install-recommends python3 iproute2 iptables haproxy openssh-server sudo
        END
        .venv/bin/splitbrain images build
    - shell: bash
      env:
        TARGET: ${{ inputs.target }}
      run: sudo env "PATH=$PATH" CI=true make $TARGET
