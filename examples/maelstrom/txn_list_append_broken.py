#!/usr/bin/env python3
"""txn-list-append, with a bug: the pointer is moved without compare-and-set, so concurrent appends are lost."""

import txn_list_append


async def move(old, new):
    await txn_list_append.ask("write", "newest", value=new)
    return True


txn_list_append.move = move

if __name__ == "__main__":
    txn_list_append.node.run()
