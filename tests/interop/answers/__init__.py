"""What applications see of the answers that trioetcd gives and etcd never does."""
