"""trioetcd's command line with `NodeSettings._fast_path` off, which has no flag.

python -m tests.interop.h2_alone serve ...
"""

from dataclasses import replace

KIND = "module:tests.interop.h2_alone"  # see `serve_command`

if __name__ == "__main__":
    from trioetcd.cli.main import main
    from trioetcd.server.config import server

    usual = server._node
    server._node = lambda *given: replace(usual(*given), _fast_path=False)
    raise SystemExit(main())
