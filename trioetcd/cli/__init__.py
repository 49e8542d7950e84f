"""The command line."""

# The names under which the program acts like etcd's programs, and the commands they stand for.
ETCD_NAMES = {"etcd": "serve", "etcdctl": "ctl", "etcdutl": "util"}
