"""SlateDB on local files: splitbrain sweep --cluster virtual --system slate_db.py:SlateDb."""

import asyncio
import json

from slatedb.uniffi import DbBuilder, DurabilityLevel, ObjectStore, ReadOptions, Settings

import splitbrain


class SlateDb(splitbrain.Embedded):
    takes_payloads = True
    table_bytes = 64 << 20  # SlateDB's default
    option_values = {"table_bytes": [64 << 20, 50_000, 2_000]}

    def open(self, directory):
        builder, settings = DbBuilder(str(directory), ObjectStore.resolve("file:///")), Settings.default()
        settings.set("l0_sst_size_bytes", str(self.table_bytes))
        builder.with_settings(settings)
        return asyncio.run(builder.build())

    def read(self, db, key):
        durable = ReadOptions(durability_filter=DurabilityLevel.REMOTE, dirty=False, cache_blocks=True)
        return json.loads(asyncio.run(db.get_with_options(key.encode(), durable)) or "null")

    def write(self, db, key, value):
        handle = asyncio.run(db.put(key.encode(), json.dumps(value).encode()))
        asyncio.run(handle.await_durable())

    def delete(self, db, key):
        handle = asyncio.run(db.delete(key.encode()))
        asyncio.run(handle.await_durable())
