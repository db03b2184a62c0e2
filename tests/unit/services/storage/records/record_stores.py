"""Object stores in memory for the records of buckets."""

from types import SimpleNamespace


class Store:
    """An object store that refuses objects of buckets that it does not have."""

    def __init__(self, *buckets):
        self.buckets = dict.fromkeys(buckets, ())
        self.rules = 0

    async def read(self, _method, _name, query="", _headers=None, _body=b""):
        assert query == "lifecycle"
        self.rules += 1
        return SimpleNamespace(status=200), b""

    async def make_bucket(self, name):
        self.buckets.setdefault(name, ())

    async def put(self, name, content, _condition):
        bucket, _, key = name.partition("/")
        self.buckets[bucket] = (*self.buckets[bucket], (key, content))
        return True
