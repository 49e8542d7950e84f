"""Finds the root password of a new cluster, and decides whether a member may do without one.

The password has no flag, which would show it in the process list, and no message contains it.
"""

from collections.abc import Callable, Mapping

from trioetcd.server.config.flag import variable
from trioetcd.server.config.node_settings import NodeSettings, check_root_password
from trioetcd.server.config.server_settings import ListenSettings
from trioetcd.server.config.sources import ROOT_PASSWORD, ConfigError, Given, Remark

FILE_FLAG = "root-password-file"
ALLOW_OPEN = "ALLOW_NONE_AUTHENTICATION"  # a variable of Bitnami's image


def find_root_password(
    given: Given, environment: Mapping[str, str], read_contents: Callable[[str], str | bytes]
) -> str:
    """Return the password, or "" if there is none.  Raises ConfigError."""
    password, path = environment.get(ROOT_PASSWORD, "").strip("\r\n"), given.get(FILE_FLAG)
    try:
        if path:
            from_file = _only_line(read_contents(path))
            if password and password != from_file:
                raise ValueError(f"{ROOT_PASSWORD} has another password; give only one")
            password = from_file
        check_root_password(password)
    except OSError as error:
        why = (error.strerror or str(error)).lower()
        raise ConfigError(f"--{FILE_FLAG}: open {path}: {why}") from error
    except ValueError as error:
        source = f"--{FILE_FLAG} {path}" if path else ROOT_PASSWORD
        raise ConfigError(f"{source}: {error}") from None
    if not password and (given.is_set(FILE_FLAG) or _expects_password(environment)):
        given.remarks.append(Remark("the root password is empty, and enables no authentication"))
    elif password != password.strip():
        given.remarks.append(Remark("the root password begins or ends with white space"))
    return password


def requires_auth(listen: ListenSettings, environment: Mapping[str, str]) -> bool:
    """Whether ALLOW_OPEN forbids anonymous clients, and certificates do not keep them out."""
    has_certificates = listen.client_tls._requires_client_certificate
    is_protected = has_certificates and not listen.is_open_to_network
    return bool(environment.get(ALLOW_OPEN)) and not (_allows_open(environment) or is_protected)


def check_may_bootstrap(settings: NodeSettings, environment: Mapping[str, str]) -> None:
    """Raise ConfigError if a member without data could begin an open cluster by mistake."""
    if settings.root_password or settings.join or settings.joins or settings.replica:
        return
    remedy = (
        f"set {ROOT_PASSWORD} or {variable(FILE_FLAG)}, or allow an open cluster with "
        f"{ALLOW_OPEN}=yes"
    )
    if _expects_password(environment):
        raise ConfigError(f"the root password is empty, so a new cluster would be open: {remedy}")
    if settings.requires_auth:
        raise ConfigError(
            "without a root password or client certificates, a new cluster would be open to "
            f"anyone who reaches it: {remedy}"
        )


def _expects_password(environment: Mapping[str, str]) -> bool:
    has_variable = ROOT_PASSWORD in environment or variable(FILE_FLAG) in environment
    return has_variable and not _allows_open(environment)


def _allows_open(environment: Mapping[str, str]) -> bool:
    return environment.get(ALLOW_OPEN, "").lower() in ("yes", "true", "1")


def _only_line(contents: str | bytes) -> str:
    """The text without the byte order mark and the line breaks that editors and shells add."""
    if isinstance(contents, bytes):
        from trioetcd.wire.support.text import decode_text  # most members start without such a file

        try:
            contents = decode_text(contents).text
        except UnicodeError:
            raise ValueError("the file is not text; save it as UTF-8") from None
    line = contents.strip("\r\n")
    if not line.strip():
        raise ValueError("the file is empty")
    if "\n" in line or "\r" in line:
        raise ValueError("the file has several lines; it must contain only the password")
    return line
