"""Container images as directories, without a container engine. Each module imports only those below it.

cache        finds an image, and unpacks it once
archive      image archives, in Docker's format or the OCI layout
layers       applies a layer to a directory
layer_store  unpacked layers, which images share
tree         paths, users and owners in an unpacked image
"""
