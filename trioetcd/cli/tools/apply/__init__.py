"""apply: makes keys, roles, users' roles and quotas equal to a YAML or JSON file.

`desired` reads the file, `plan` compares it with what the cluster has, and `execution` makes the
calls.  The first two are pure.
"""
