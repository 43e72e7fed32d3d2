"""Turns paragraphs into vectors with all-MiniLM-L6-v2, for the benchmark of search."""

import gzip
import re
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"
MAX_TOKENS = 64
BATCH = 64


def paragraphs(folder: Path) -> Iterator[str]:
    """The paragraphs of prose in the text files of a folder."""
    for path in sorted(folder.rglob("*")):
        if path.is_file() and re.search(r"\.(txt|rst|md|pod)(\.gz)?$", path.name):
            data = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
            for block in re.split(r"\n\s*\n", data.decode(errors="replace")):
                text = " ".join(block.split())
                if 80 <= len(text) <= 600 and len(re.findall("[a-z ]", text)) > 0.8 * len(text):
                    yield text


def embed(texts: list[str]) -> np.ndarray:
    """Vectors of length 1."""
    tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
    tokenizer.enable_truncation(MAX_TOKENS)
    tokenizer.enable_padding()
    options = onnxruntime.SessionOptions()
    options.add_session_config_entry("session.intra_op.allow_spinning", "0")
    path = hf_hub_download(MODEL, "onnx/model_quantized.onnx")
    model = onnxruntime.InferenceSession(path, options)
    vectors = np.zeros((len(texts), 384), np.float32)
    # Texts of one length need little padding.
    order = np.argsort([len(text) for text in texts])
    for start in range(0, len(texts), BATCH):
        rows = order[start : start + BATCH]
        tokens = tokenizer.encode_batch([texts[row] for row in rows])
        ids = np.array([it.ids for it in tokens])
        mask = np.array([it.attention_mask for it in tokens])
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        vectors[rows] = (model.run(None, inputs)[0] * mask[:, :, None]).sum(axis=1)
    return vectors / np.linalg.norm(vectors, axis=1, keepdims=True)


def corpus(folder: Path, count: int, cache: Path) -> tuple[list[str], np.ndarray]:
    """This many different paragraphs in a fixed random order, and their vectors."""
    if not cache.exists():
        texts = sorted(set(paragraphs(folder)))
        if len(texts) < count:
            advice = "install linux-doc and python3-doc"
            raise SystemExit(f"{folder} has only {len(texts)} paragraphs; {advice}")
        texts = [texts[it] for it in np.random.default_rng(1).permutation(len(texts))[:count]]
        print(f"embedding {count} paragraphs, which takes minutes", flush=True)
        cache.parent.mkdir(parents=True, exist_ok=True)
        np.savez(cache, texts="\n".join(texts).encode(), vectors=embed(texts))
    saved = np.load(cache)
    return saved["texts"].item().decode().split("\n"), saved["vectors"]
