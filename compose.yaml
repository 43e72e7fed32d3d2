# Three stores and one meta server, for trying NeoKV on one machine:
#
#   export NEOKV_REQUIREPASS=$(openssl rand -hex 16) NEOKV_CLUSTER_SECRET=$(openssl rand -hex 16)
#   make dist && docker compose up --build --detach
#   REDISCLI_AUTH=$NEOKV_REQUIREPASS redis-cli -c -p 7001 SET greeting hello
#   docker compose exec meta neoctl --meta meta:8010 doctor
#
# A production cluster has three meta servers and does not keep --begin: see docs/operate.md.
name: neokv

services:
  meta:
    build: .
    init: true
    command: >-
      neometa --id 1 --begin --member 1=meta:8011 --bind 0.0.0.0:8010 --dir /var/lib/neokv
    environment:
      NEOMETA_CLUSTER_SECRET: &secret ${NEOKV_CLUSTER_SECRET:?set a secret for the internal ports}
      NEOKV_CLUSTER_SECRET: *secret
    volumes: ["meta:/var/lib/neokv"]

  store1:
    build: .
    init: true
    depends_on: [meta]
    command: >-
      neostore --meta meta:8010 --dir /var/lib/neokv
      --bind 0.0.0.0 --port 7001 --advertise 127.0.0.1:7001
      --store-bind 0.0.0.0 --store-port 8111 --store-advertise store1:8111
    environment: &store
      NEOKV_CLUSTER_SECRET: *secret
      NEOKV_REQUIREPASS: ${NEOKV_REQUIREPASS:?set a password for clients}
    ports: ["127.0.0.1:7001:7001"]
    volumes: ["store1:/var/lib/neokv"]
    stop_grace_period: 2m

  store2:
    build: .
    init: true
    depends_on: [meta]
    command: >-
      neostore --meta meta:8010 --dir /var/lib/neokv
      --bind 0.0.0.0 --port 7002 --advertise 127.0.0.1:7002
      --store-bind 0.0.0.0 --store-port 8112 --store-advertise store2:8112
    environment: *store
    ports: ["127.0.0.1:7002:7002"]
    volumes: ["store2:/var/lib/neokv"]
    stop_grace_period: 2m

  store3:
    build: .
    init: true
    depends_on: [meta]
    command: >-
      neostore --meta meta:8010 --dir /var/lib/neokv
      --bind 0.0.0.0 --port 7003 --advertise 127.0.0.1:7003
      --store-bind 0.0.0.0 --store-port 8113 --store-advertise store3:8113
    environment: *store
    ports: ["127.0.0.1:7003:7003"]
    volumes: ["store3:/var/lib/neokv"]
    stop_grace_period: 2m

volumes:
  meta:
  store1:
  store2:
  store3:
