"""redis-py's JSON interface, in RESP2 and RESP3. Arguments: a URL, and `standalone` or `cluster`."""

import sys

import redis

connect = (redis.RedisCluster if sys.argv[2] == "cluster" else redis.Redis).from_url


def check(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


for options in [{}, {"protocol": 2}, {"protocol": 3}]:
    is_resp3 = options.get("protocol") == 3
    client = connect(sys.argv[1], decode_responses=True, **options)
    if sys.argv[2] == "standalone":
        for modules in [client.module_list(), client.info().get("modules", [])]:
            versions = [(it["name"], it["ver"]) for it in modules]
            check(versions, [("ReJSON", 80004), ("search", 80004), ("bf", 80004)])
        check("json.get" in client.command_list(module="ReJSON"), True)
    json = client.json()
    user = {"name": "Zoë", "visits": 1, "tags": ["a"], "admin": False, "home": {"zip": None}}
    check(json.set("{u}1", ".", user), True)
    check(json.set("{u}1", "$.name", "Ada", nx=True), None)
    check(json.get("{u}1"), user)
    check(json.get("{u}1", "name", "visits"), {"name": "Zoë", "visits": 1})
    check(json.numincrby("{u}1", "$.visits", 1.5), [2.5])
    check(json.numincrby("{u}1", ".visits", 1), [3.5] if is_resp3 else 3.5)
    check(json.type("{u}1", "$.tags"), [["array"]] if is_resp3 else ["array"])
    check(json.strappend("{u}1", "!", "$.name"), [5])
    check(json.strlen("{u}1", ".name"), 5)
    check(json.toggle("{u}1", ".admin"), True)
    check(json.arrappend("{u}1", "$.tags", "b", {"c": 1}), [3])
    check(json.arrinsert("{u}1", ".tags", 0, 0), 4)
    check(json.arrindex("{u}1", "$.tags", "b"), [2])
    check(json.arrpop("{u}1", ".tags"), {"c": 1})
    check(json.arrtrim("{u}1", "$.tags", 1, -1), [2])
    check(json.arrlen("{u}1", ".tags"), 2)
    check(json.resp("{u}1", ".tags"), ["[", "a", "b"])
    check(json.debug("MEMORY", "{u}1", ".tags"), 9)
    check(json.merge("{u}1", "$", {"home": None}), True)
    check(json.objkeys("{u}1"), ["name", "visits", "tags", "admin"])
    check(json.objlen("{u}1"), 4)
    check(json.mset([("{u}1", "$.visits", 7), ("{u}2", "$", user)]), True)
    check(json.mget(["{u}1", "{u}2", "{u}3"], "$.visits"), [[7], [1], None])
    check(json.clear("{u}1"), 1)
    check(json.delete("{u}1"), 1)
    check(json.get("{u}1"), None)

print("ok")
