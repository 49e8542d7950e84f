"""`trioetcd`, and `python -m trioetcd`."""

# An interrupt may come at any time: not even `signal` is loaded before it is provided for.
import _signal  # type: ignore[import-not-found]

# Until a command takes signals over, an interrupt ends the process without a traceback.
if _signal.getsignal(_signal.SIGINT) is _signal.default_int_handler:
    _signal.signal(_signal.SIGINT, _signal.SIG_DFL)

from trioetcd.wire.support.process_one import exit_on_signals

exit_on_signals()

from trioetcd.cli.main import main  # noqa: E402

if __name__ == "__main__":
    raise SystemExit(main())
