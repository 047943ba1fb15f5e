"""A test whose failure accepted.toml lists by its signature, as in docs/nightly.md."""

import splitbrain


async def broken(sim):
    splitbrain.always(False, "the books balance")
