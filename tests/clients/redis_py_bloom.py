"""redis-py's Bloom filters, in RESP2 and RESP3. The argument is a URL."""

import sys

import redis

for protocol in [2, 3]:
    client = redis.Redis.from_url(sys.argv[1], decode_responses=True, protocol=protocol)
    client.delete("seen")
    assert "bf.add" in client.command_list(module="bf")
    filters = client.bf()
    assert filters.create("seen", 0.001, 2, expansion=3)
    assert filters.add("seen", "a") == 1
    assert filters.madd("seen", "a", "b") == [0, 1]
    assert filters.insert("seen", ["c"], noCreate=True) == [1]
    assert filters.mexists("seen", "c", "d") == [1, 0]
    assert filters.card("seen") == 3
    found = client.execute_command("BF.EXISTS", "seen", "a")
    assert type(found) is (bool if protocol == 3 else int), found
    info = filters.info("seen")
    capacity = info["Capacity"] if isinstance(info, dict) else info.capacity
    assert capacity == 8, info
print("ok")
