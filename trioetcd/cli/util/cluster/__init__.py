"""`util cluster`: the files of a secured cluster under systemd, and their installation.

machines      the names and addresses that the operator types
settings      a member's variables, in the format of systemd's EnvironmentFile=
contents      what the setup directory and a machine's folder contain
own_settings  finds the settings that are a machine's own in its folder
update        decides what `update` writes
directory     writes the setup directory, for `init`, `add`, `update` and `remove`
installation  puts a folder's files in place, for `install`
"""
