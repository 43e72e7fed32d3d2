"""Compares search in NeoKV with faiss and Kvrocks, on embeddings of real text.

Costs are processor time: of the whole server process, or of faiss on one thread in this one. So
they leave out this slow client, and include the network, the log and compaction.
"""

import argparse
import contextlib
import itertools
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import faiss
import numpy as np
import redis
from embed import corpus

QUERIES = 1000
Command = Sequence[Any]


class Server:
    """A server in a temporary folder."""

    def __init__(self, *command: str) -> None:
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            port = free.getsockname()[1]
        self.folder = tempfile.TemporaryDirectory()
        self.command = [*command, "--port", str(port), "--dir", self.folder.name]
        self.client = redis.Redis(port=port, host="127.0.0.1", protocol=2, socket_timeout=None)
        self.start()

    def start(self) -> None:
        quiet = subprocess.DEVNULL
        self.process = subprocess.Popen(self.command, stdout=quiet, stderr=quiet)
        while self.process.poll() is None:
            with contextlib.suppress(redis.ConnectionError):
                self.client.ping()
                return
        raise SystemExit(f"failed to start {self.command}")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> "Server":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.folder.cleanup()

    def __call__(self, line: str) -> Any:
        return self.client.execute_command(*line.split())

    def send(self, commands: Iterable[Command], depth: int) -> list[Any]:
        replies, rest = [], iter(commands)
        while batch := list(itertools.islice(rest, depth)):
            pipeline = self.client.pipeline(transaction=False)
            for command in batch:
                pipeline.execute_command(*command)
            replies += pipeline.execute()
        return replies

    def seconds(self) -> float:
        """Its processor time so far."""
        # The clock of another process, as clock_getcpuclockid gives it.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def cost(self, commands: Iterable[Command], depth: int = 16) -> tuple[float, list[Any]]:
        """Milliseconds per command, and the replies."""
        before = self.seconds()
        replies = self.send(commands, depth)
        return (self.seconds() - before) * 1000 / len(replies), replies

    def peak(self) -> int:
        """The most resident memory that it has had, in MiB."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) >> 10

    def info(self, index: str) -> dict[bytes, Any]:
        reply = self(f"FT.INFO {index}")
        return dict(zip(reply[::2], reply[1::2]))

    def wait(self, index: str) -> None:
        while self.info(index)[b"indexing"]:
            time.sleep(0.1)


def row(what: str, ours: float, theirs: float | None = None, against: str = "") -> None:
    peer = f"  {against} {theirs:.3f} ms, {theirs / ours:.2f} times its rate" if theirs else ""
    print(f"{what:48} {ours:8.3f} ms{peer}", flush=True)


def field(algorithm: str, kind: str = "FLOAT32") -> str:
    return f"v VECTOR {algorithm} 6 TYPE {kind} DIM 384 DISTANCE_METRIC COSINE"


def documents(texts: list[str], vectors: np.ndarray, start: int = 0) -> Iterator[Command]:
    for number, (text, vector) in enumerate(zip(texts, vectors), start):
        tags = ["n", number % 1000, "tag", f"t{number % 1000}"]
        yield ["HSET", f"d:{number}", "text", text, *tags, "v", vector.tobytes()]


def knn(queries: np.ndarray, keep: int = 1000) -> Iterator[Command]:
    """Searches among the documents whose `n` is below `keep`."""
    query = "*" if keep == 1000 else f"@n:[0 ({keep}]"
    options = ["NOCONTENT", "DIALECT", 2, "PARAMS", 2, "q"]
    return (["FT.SEARCH", "i", f"{query}=>[KNN 10 @v $q]", *options, q.tobytes()] for q in queries)


def recall(
    found: Iterable[Iterable[int]], vectors: np.ndarray, queries: np.ndarray, keep: int = 1000
) -> float:
    """The share of results that are as near as the tenth nearest."""
    kept, hits = vectors[np.arange(len(vectors)) % 1000 < keep], 0
    for query, numbers in zip(queries, found):
        tenth = np.partition(kept @ query, -10)[-10]
        hits += sum(vectors[it] @ query >= tenth - 1e-6 for it in numbers if it % 1000 < keep)
    return hits / len(queries) / 10


def numbers(replies: list[Any]) -> list[list[int]]:
    return [[int(key[2:]) for key in reply[1:]] for reply in replies]


def faiss_cost(index: faiss.Index, queries: np.ndarray) -> tuple[float, list[Any]]:
    before = time.thread_time()
    found = [index.search(query[None], 10)[1][0] for query in queries]
    return (time.thread_time() - before) * 1000 / len(queries), found


def flat(
    options: argparse.Namespace, texts: list[str], vectors: np.ndarray, queries: np.ndarray
) -> None:
    queries, peer = queries[:200], faiss.IndexFlatIP(384)
    peer.add(vectors)
    with Server(options.neokv) as server:
        server.send(documents(texts, vectors), 256)
        began = time.monotonic()
        server(f"FT.CREATE i SCHEMA text TEXT {field('FLAT')}")
        server.wait("i")
        rate = len(texts) / (time.monotonic() - began)
        print(f"backfill of text and vectors: {rate:.0f} a second")
        server.send(knn(queries), 16)
        cost, replies = server.cost(knn(queries))
        found = recall(numbers(replies), vectors, queries)
        row(f"FLAT, recall {found:.3f}", cost, faiss_cost(peer, queries)[0], "faiss")


def graph(
    options: argparse.Namespace, texts: list[str], vectors: np.ndarray, queries: np.ndarray
) -> None:
    peer, tenth = faiss.IndexHNSWFlat(384, 16, faiss.METRIC_INNER_PRODUCT), len(vectors) // 10
    peer.hnsw.efConstruction = 200
    peer.add(vectors)
    with Server(options.neokv) as server:
        server(f"FT.CREATE i SCHEMA n NUMERIC {field('HNSW')}")
        server.send(documents(texts[:tenth], vectors[:tenth]), 64)
        server("FT.SEARCH i * LIMIT 0 0")
        row(f"HNSW of {tenth} vectors", server.cost(knn(queries))[0])
        row("HNSW insert", server.cost(documents(texts[tenth:], vectors[tenth:], tenth), 64)[0])
        time.sleep(5)
        cost, replies = server.cost(knn(queries))
        ours = recall(numbers(replies), vectors, queries)
        for peer.hnsw.efSearch in range(16, 1024, 8):
            theirs, found = faiss_cost(peer, queries)
            if recall(found, vectors, queries) >= ours:
                break
        row(f"HNSW of {len(vectors)} vectors, recall {ours:.3f}", cost, theirs, "faiss")
        for keep in [500, 200, 100, 10, 1]:
            cost, replies = server.cost(knn(queries[:200], keep))
            found = recall(numbers(replies), vectors, queries[:200], keep)
            row(f"HNSW, filter keeps {keep / 10}%, recall {found:.3f}", cost)


def churn(
    options: argparse.Namespace, texts: list[str], vectors: np.ndarray, queries: np.ndarray
) -> None:
    count = len(vectors) // 5
    with Server(options.neokv) as server:
        server(f"FT.CREATE i SCHEMA {field('HNSW')}")
        for name, part in [("inserted", vectors[:count]), ("all replaced", vectors[-count:])]:
            cost = server.cost(documents(texts, part), 64)[0]
            found = recall(numbers(server.send(knn(queries), 16)), part, queries)
            row(f"{count} vectors {name}, recall {found:.3f}", cost)


def kvrocks(
    options: argparse.Namespace, texts: list[str], vectors: np.ndarray, queries: np.ndarray
) -> None:
    # Kvrocks takes only doubles.
    vectors, queries = vectors[: options.kvrocks_vectors].astype(float), queries.astype(float)
    # It has no NOCONTENT either.
    short = ["RETURN", 1, "tag"]
    nearest = [[*it[:3], *it[4:], *short] for it in knn(queries)]
    tags = [["FT.SEARCH", "i", f"@tag:{{t{it % 1000}}}", *short] for it in range(2000)]
    costs = []
    for program in [options.neokv, "kvrocks"]:
        with Server(program) as server:
            server(f"FT.CREATE i ON HASH PREFIX 1 d: SCHEMA tag TAG {field('HNSW', 'FLOAT64')}")
            # The search waits for the indexer, and the pause for compaction.
            before = server.seconds()
            server.send([*documents(texts, vectors), tags[0]], 16)
            time.sleep(3)
            insert = (server.seconds() - before) * 1000 / len(vectors)
            cost, replies = server.cost(nearest)
            costs.append([insert, cost, server.cost(tags)[0]])
            found = numbers([[it[0], *it[1::2]] for it in replies])
            print(f"recall of {Path(program).name}: {recall(found, vectors, queries):.3f}")
    for what, ours, theirs in zip(["insert", "KNN", "tag query"], *costs):
        row(f"{what}, {len(vectors)} vectors", ours, theirs, "Kvrocks")


def writes(options: argparse.Namespace, *_: object) -> None:
    with Server(options.neokv) as server:
        counter = itertools.count()

        def hset(prefix: str, count: int) -> Iterator[Command]:
            for it in itertools.islice(counter, count):
                yield ["HSET", f"{prefix}{it % 50_000}", "tag", f"t{it % 997}", "n", it]

        def latency(commands: Callable[[], Iterable[Command]]) -> float:
            times = []
            for _ in range(1000):
                server.send(commands(), 1)
                began = time.monotonic()
                server("FT.SEARCH i @tag:{t1} NOCONTENT")
                times.append(time.monotonic() - began)
            return float(np.median(times)) * 1000

        server.send(itertools.chain(hset("d:", 50_000), hset("o:", 50_000)), 256)
        for depth, count in [(1, 20_000), (64, 200_000)]:
            plain = server.cost(hset("o:", count), depth)[0]
            server("FT.CREATE i PREFIX 1 d: SCHEMA tag TAG n NUMERIC")
            server.wait("i")
            time.sleep(3)
            for what, prefix in [("outside the prefixes", "o:"), ("indexed", "d:")]:
                cost = server.cost(hset(prefix, count), depth)[0]
                row(f"HSET {what}, pipeline {depth}", cost, plain, "no index")
            if depth == 1:
                extra = latency(lambda: hset("d:", 1)) - latency(lambda: hset("o:", 1))
                row("extra latency of a search after a write", extra)
            server("FT.DROPINDEX i")
            time.sleep(3)


def memory(
    options: argparse.Namespace, texts: list[str], vectors: np.ndarray, queries: np.ndarray
) -> None:
    fields = " ".join(f"v AS {name}{field('FLAT')}" for name in ["", *"abcdefghijkl"])
    with Server(options.neokv, "--memory", "128mb") as server:
        server.send(documents(texts, vectors), 64)
        server.send((["HGETALL", f"d:{it}"] for it in range(len(texts))), 64)
        print(f"--memory 128mb, no index: peak {server.peak()} MiB", flush=True)
    with Server(options.neokv, "--memory", "128mb") as server:
        server(f"FT.CREATE i SCHEMA text TEXT {fields}")
        server.send(documents(texts, vectors), 64)
        server.send(knn(queries[:20]), 1)
        codes, peak = len(vectors) * 13 * 408 >> 20, server.peak()
        server.kill()
        server.start()
        info = server.info("i")
        print(f"--memory 128mb, {codes} MiB of codes: peak {peak} MiB; after kill -9", end=" ")
        print(f"{info[b'num_docs']} documents, indexing {info[b'indexing']}")


def main() -> None:
    parts = {it.__name__: it for it in [flat, graph, churn, kvrocks, writes, memory]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("neokv", help="the program")
    parser.add_argument("--only", nargs="+", choices=list(parts), default=list(parts))
    parser.add_argument("--vectors", type=int, default=100_000)
    parser.add_argument("--kvrocks-vectors", type=int, default=10_000)
    parser.add_argument("--texts", type=Path, default=Path("/usr/share/doc"))
    options = parser.parse_args()
    faiss.omp_set_num_threads(1)
    count = options.vectors + QUERIES
    cache = Path.home() / f".cache/neokv/search/vectors-{count}.npz"
    texts, vectors = corpus(options.texts, count, cache)
    for name in options.only:
        parts[name](options, texts[QUERIES:], vectors[QUERIES:], vectors[:QUERIES])


main()
