"""trioetcd's own commands of `ctl`, such as `doctor`, `ui`, `undo` and `export`.

etcdctl has none of them, so their output is ours to design.  They build on `cli/ctl`, whose
commands must print what etcdctl prints, and which imports nothing from here.
"""
