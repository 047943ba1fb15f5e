"""`splitbrain images build`: build the images in which `--cluster docker` runs its nodes and the load balancer."""

from __future__ import annotations

import argparse
import sys

from splitbrain.harness.clusters.docker import images


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "action",
        choices=("build",),
        metavar="ACTION",
        help="the only action is `build`, which builds the images",
    )
    parser.add_argument(
        "--base",
        metavar="IMAGE",
        help=(
            f"the base image, which must have Python 3.11 or newer (default: {images.BASE} if it "
            f"exists, else {images.REGISTRY_BASE}, else an image made by the script docker/make-base)"
        ),
    )


def main(args: argparse.Namespace) -> int:
    """Build the images, and print their names."""
    images.build_all(args.base, lambda line: print(line, file=sys.stdout, flush=True))  # noqa: T201 - the output
    return 0
