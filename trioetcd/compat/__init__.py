"""The interfaces of other etcd clients, on top of trioetcd's own.  See `trioetcd.compat.etcd3`."""
