"""When to warn that a certificate expires.

A tool that issues certificates for hours or days renews them in time, so they would cause a warning
throughout their life.  A certificate therefore counts as expiring only in its last tenth, if that
is shorter than the usual period.
"""

WARNING_SECONDS = 30 * 86400.0
WARNING_SHARE = 0.1  # of a certificate's lifetime


def warning_seconds(lifetime: float) -> float:
    """For how long before its end a certificate counts as expiring.  0 is an unknown lifetime."""
    return min(lifetime * WARNING_SHARE, WARNING_SECONDS) if lifetime > 0 else WARNING_SECONDS
