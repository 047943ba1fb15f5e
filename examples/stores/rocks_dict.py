"""rocksdict, a binding of RocksDB: splitbrain sweep --cluster virtual --system rocks_dict.py:RocksDict."""

from rocksdict import Rdict

import splitbrain


class RocksDict(splitbrain.Embedded):
    takes_payloads = True

    def open(self, directory):
        return Rdict(str(directory / "db"))

    def read(self, db, key):
        return db.get(key)

    def write(self, db, key, value):
        db[key] = value
