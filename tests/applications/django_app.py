"""Django's cache and sessions: each number is a visitor, who must be remembered at the end."""

import os

import django
from django.conf import settings
from django.core.cache import cache
from django.http import HttpRequest, HttpResponse
from django.test import Client
from django.urls import path

from journal import URL, produce, record

settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={
        "default": {
            "BACKEND": os.environ.get("BACKEND", "django.core.cache.backends.redis.RedisCache"),
            "LOCATION": f"{URL}/1",
        }
    },
)
django.setup()


def log_in(request: HttpRequest, number: int) -> HttpResponse:
    request.session["user"] = number
    cache.set_many({f"name:{number}": f"user {number}", f"visits:{number}": 0}, timeout=3600)
    cache.incr(f"visits:{number}")
    return HttpResponse()


def log_out(request: HttpRequest) -> HttpResponse:
    number = request.session["user"]
    found = cache.get_many([f"name:{number}", f"visits:{number}"])
    cache.delete_many(list(found))
    request.session.flush()
    return HttpResponse(f"{found[f'name:{number}']}, {found[f'visits:{number}']} visit")


urlpatterns = [path("in/<int:number>", log_in), path("out", log_out)]
browsers: dict[int, Client] = {}


def visit(number: int) -> None:
    browsers[number] = Client()
    assert browsers[number].post(f"/in/{number}").status_code == 200


for user in produce(visit):
    assert browsers[user].post("/out").content.decode() == f"user {user}, 1 visit"
    record(f"done {user}")
