# Three stores and one meta server, for trying NeoKV on one machine: see docs/install.md.
# A production cluster has three meta servers and does not keep --begin: see docs/operate.md.
name: neokv

x-server: &server
  build: .
  init: true
  # If Compose itself required the secrets, `down` and `logs` would need them too.
  entrypoint:
    - sh
    - -c
    - >-
      : "$${NEOKV_REQUIREPASS:?set a password for clients}"
      "$${NEOKV_CLUSTER_SECRET:?set a secret for the internal ports}";
      exec "$$@"
    - compose.yaml
  environment:
    NEOKV_REQUIREPASS: ${NEOKV_REQUIREPASS:-}
    NEOKV_CLUSTER_SECRET: &secret ${NEOKV_CLUSTER_SECRET:-}
    NEOMETA_CLUSTER_SECRET: *secret
    NEOKV_META: meta:8010
    NEOKV_METRICS_BIND: 127.0.0.1:9121
    NEOMETA_METRICS_BIND: 127.0.0.1:9121
  healthcheck:
    # The image has no HTTP client.
    test:
      - CMD
      - bash
      - -c
      - >-
        exec 3<>/dev/tcp/127.0.0.1/9121 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3
        && grep '^HTTP/1.. 200' <&3
    interval: 2s
    timeout: 5s
    start_period: 10m
  stop_grace_period: 2m

services:
  meta:
    <<: *server
    command: >-
      neometa --id 1 --begin --member 1=meta:8011 --bind 0.0.0.0:8010 --dir /var/lib/neokv
    volumes: ["meta:/var/lib/neokv"]

  # The advertised addresses work only on the host, so --proxy serves other containers.
  store1:
    <<: *server
    depends_on: [meta]
    command: >-
      neostore --proxy --dir /var/lib/neokv
      --bind 0.0.0.0 --port 7001 --advertise 127.0.0.1:7001
      --store-bind 0.0.0.0 --store-port 8111 --store-advertise store1:8111
    ports: ["127.0.0.1:7001:7001"]
    volumes: ["store1:/var/lib/neokv"]

  store2:
    <<: *server
    depends_on: [meta]
    command: >-
      neostore --proxy --dir /var/lib/neokv
      --bind 0.0.0.0 --port 7002 --advertise 127.0.0.1:7002
      --store-bind 0.0.0.0 --store-port 8112 --store-advertise store2:8112
    ports: ["127.0.0.1:7002:7002"]
    volumes: ["store2:/var/lib/neokv"]

  store3:
    <<: *server
    depends_on: [meta]
    command: >-
      neostore --proxy --dir /var/lib/neokv
      --bind 0.0.0.0 --port 7003 --advertise 127.0.0.1:7003
      --store-bind 0.0.0.0 --store-port 8113 --store-advertise store3:8113
    ports: ["127.0.0.1:7003:7003"]
    volumes: ["store3:/var/lib/neokv"]

volumes:
  meta:
  store1:
  store2:
  store3:
