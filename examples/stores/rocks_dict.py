"""rocksdict, a binding of RocksDB: splitbrain sweep --cluster virtual --system rocks_dict.py:RocksDict."""

from itertools import takewhile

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

    def delete(self, db, key):
        db.delete(key)

    def scan(self, db, prefix):
        return dict(takewhile(lambda pair: pair[0].startswith(prefix), db.items(from_key=prefix)))
