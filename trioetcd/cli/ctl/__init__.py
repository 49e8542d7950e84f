"""`trioetcd ctl`: its catalog, its sessions, and the commands whose output must equal etcdctl's.

The commands that only trioetcd has are in `cli/tools`.
"""
