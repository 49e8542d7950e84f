"""apply: makes keys, roles, users' roles and quotas equal to YAML or JSON files.

`files` reads the files, `desired` unites what they say, `plan` compares that with what the cluster
has, `transactions` builds the request for the keys, and `execution` makes the calls.  Only the
first and the last do I/O.
"""
