"""`Client.run_partitioned`, which divides partitions among workers.  Start with `member.py`."""
