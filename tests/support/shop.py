"""A small program with the kinds of module-level state that programs have."""

import asyncio
import enum
import logging
import os
import random
import socket
import time
import uuid

HAS_CACHE = False
PRICES = {"tea": 10}
SOLD = []
REGION = os.environ.get("SHOP_REGION", "north")
NODE_ID = uuid.uuid4()
LABEL = f"{socket.gethostname()}/{NODE_ID}"


class Mode(enum.Enum):
    SAFE = 1
    FAST = 2


class Refused(Exception):
    pass


class Till:
    limit = 100
    opened_s = time.monotonic()

    def __init__(self):
        self.rng = random.Random()
        self.options = {"rounds": False}
        self.total = 0


till = Till()


def notify(text):
    raise ConnectionError(f"there is no mail server for {text}")


def price(mode=Mode.SAFE):
    return -1 if HAS_CACHE or mode is Mode.FAST else PRICES["tea"]


def reporting(function):
    """Return a program that keeps the latest result of the function in its storage."""

    async def serve(host):
        while True:
            host.storage["result"] = function()
            await asyncio.sleep(1)

    return serve


def complain():
    logging.getLogger("shop").info("opened")
    logging.getLogger("shop").error("the books do not balance")
    print("sold out")
