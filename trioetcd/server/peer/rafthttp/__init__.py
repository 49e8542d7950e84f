"""Links to etcd members, in etcd's peer protocol (rafthttp).

Raft, the log and the state machine get the same messages and entries from every member, and do not
know whether it runs etcd or trioetcd.
Source: etcd server/etcdserver/api/rafthttp.
"""
