"""trioetcd's release, and the etcd release that members report, whose behaviour they have.

Clients such as Kubernetes and Patroni choose features by the latter, so it consists of digits and
dots.  The flag `--reported-version` overrides it.
"""

RELEASE = "0.13.0"  # as in pyproject.toml; reading the package's metadata would slow every startup
ETCD_VERSION = "3.6.0"
# Of snapshots, whichever release is reported: etcd refuses a storage version above its own, and 3.7
# has the same schema (etcd server/storage/schema/schema.go).
STORAGE_VERSION = "3.6.0"
