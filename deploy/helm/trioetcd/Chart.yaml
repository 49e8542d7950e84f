apiVersion: v2
name: trioetcd
description: An etcd v3 cluster with mutual TLS between its members, and a root password from the first start
type: application
version: 0.13.0
appVersion: 0.13.0
keywords: [etcd, key-value, raft]
