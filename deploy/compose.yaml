# Three members on one machine, without TLS or authentication, for development and tests.
# In a clone: docker compose -f deploy/compose.yaml up -d --build
# The host reaches them at 127.0.0.1:2379, 127.0.0.1:22379 and 127.0.0.1:32379.
name: trioetcd

x-member: &member
  build:
    context: ..
    dockerfile: deploy/Containerfile
  restart: unless-stopped
  healthcheck:
    # Unlike `etcdctl endpoint health`, /health needs no password.  The image has no curl.
    test:
      - CMD
      - python
      - -c
      - import urllib.request as r; r.build_opener(r.ProxyHandler({})).open("http://127.0.0.1:2379/health")
    interval: 10s
    timeout: 10s
    start_period: 30s

x-settings: &settings
  ALLOW_NONE_AUTHENTICATION: "yes" # The ports are published only on the host's loopback address.
  # With --founders, a member that has lost its volume recovers its data from the others.
  ETCD_FOUNDERS: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  ETCD_DATA_DIR: /var/lib/etcd/data
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  # Port 2380 is not published.  Any container in this file's network could get all keys there.
  TRIOETCD_PRIVATE_PEER_NETWORK: "true"
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_AUTO_COMPACTION_RETENTION: 24h
  ETCD_AUTO_RECLAIM: "true"

services:
  etcd1:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["etcd1:/var/lib/etcd"]

  etcd2:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd2:/var/lib/etcd"]

  etcd3:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd3:/var/lib/etcd"]

volumes:
  etcd1:
  etcd2:
  etcd3:
