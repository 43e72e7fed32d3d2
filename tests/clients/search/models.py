"""A JSON model of redis-om. Arguments: a URL, and `standalone` or `cluster`."""

import sys

import redis
from redis_om import EmbeddedJsonModel, JsonModel

connect = (redis.RedisCluster if sys.argv[2] == "cluster" else redis.Redis).from_url
client = connect(sys.argv[1], decode_responses=True)


class Address(EmbeddedJsonModel):
    city: str

    class Meta:
        database = client


class Customer(JsonModel, index=True):
    name: str
    scores: list[float]
    address: Address

    class Meta:
        database = client


saved = Customer(name="Zoë", scores=[0.1, 2], address=Address(city="Oslo")).save()
assert Customer.get(saved.pk) == saved
saved.update(address__city="Bergen")
assert Customer.get(saved.pk).address.city == "Bergen"
assert list(Customer.all_pks()) == [saved.pk]
assert Customer.delete(saved.pk) == 1
print("ok")
