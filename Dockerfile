# An image from the tarball of `make dist`: see docs/install.md.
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
COPY dev/packaging/entrypoint /usr/local/bin/neokv-entrypoint
# Volumes and the chart rely on these IDs.
RUN groupadd --system --gid 999 neokv \
    && useradd --system --uid 999 --gid 999 --home-dir /var/lib/neokv neokv \
    && chmod 755 /usr/local/bin/neokv-entrypoint \
    && install -d -m 700 -o neokv -g neokv /var/lib/neokv
USER neokv
WORKDIR /var/lib/neokv
VOLUME /var/lib/neokv
EXPOSE 16379
ENTRYPOINT ["neokv-entrypoint"]
