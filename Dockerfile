# An image from the tarball of `make dist`:
#
#   make dist && docker build -t neokv .
#   export NEOKV_REQUIREPASS=$(openssl rand -hex 16)
#   docker run -e NEOKV_REQUIREPASS -p 127.0.0.1:16379:16379 -v neokv:/var/lib/neokv neokv
#
# The server listens on all addresses, so other containers reach it even if no port is published.
# The base needs a glibc at least as new as that of the machine that ran `make dist`.
ARG BASE=debian:trixie-slim

FROM ${BASE} AS unpacked
ADD dist/neokv-*-linux.tar.gz /unpacked/
RUN mv /unpacked/neokv-* /unpacked/local

FROM ${BASE}
# neoctl verifies S3 and rediss:// servers against the system's CA certificates.
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/*
COPY --from=unpacked /unpacked/local/bin/ /usr/local/bin/
COPY --from=unpacked /unpacked/local/share/doc/neokv/LICENSE \
    /unpacked/local/share/doc/neokv/THIRD-PARTY-NOTICES* /usr/local/share/doc/neokv/
RUN useradd --system --user-group --home-dir /var/lib/neokv neokv \
    && install -d -m 700 -o neokv -g neokv /var/lib/neokv
USER neokv
WORKDIR /var/lib/neokv
VOLUME /var/lib/neokv
EXPOSE 16379
CMD ["neokv", "--bind", "0.0.0.0", "--dir", "/var/lib/neokv"]
