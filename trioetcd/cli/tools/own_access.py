"""What the user of a session may do.  etcd tells every user the permissions of their own roles."""

from contextlib import suppress
from typing import TYPE_CHECKING

from trioetcd.actors.wal.disk import RealDisk, read_file
from trioetcd.cli.ctl.session import Session
from trioetcd.client.values import prefix_end
from trioetcd.wire.errors import EtcdError, PermissionDenied

if TYPE_CHECKING:
    from trioetcd.wire.certificates.certificate import Certificate


def user_name(session: Session) -> str:
    """The name from --user, or else from the client certificate; empty if there is neither."""
    access = session.access
    if access.user or access.token:
        return access.user
    own = own_certificate(session)
    return own.subject_name.common_name if own else ""


def own_certificate(session: Session) -> Certificate | None:
    """The client certificate from --cert."""
    if not (file := session.access.tls.client_cert_file):
        return None
    from trioetcd.wire.certificates.certificate import certificates_in  # slow to import

    return next(iter(certificates_in(read_file(RealDisk(), file))), None)


async def is_root(session: Session) -> bool:
    """Whether the user has the role root, or authentication is off."""
    client = await session.client()
    try:
        with session.limit():
            await client.auth.users()
    except PermissionDenied:
        return False
    return True


async def readable_prefixes(session: Session, within: bytes) -> list[bytes]:
    """The outermost prefixes inside another one that the user may read, as far as that is known."""
    auth, found = (await session.client()).auth, set[bytes]()
    with suppress(EtcdError), session.limit():
        for role in await auth.roles_of(user_name(session)):
            found |= {
                one.key
                for one in await auth.permissions(role)
                if one.access != "write" and one.range_end == prefix_end(one.key)
            }
    inside = [prefix for prefix in found if prefix.startswith(within) and prefix != within]
    return sorted(a for a in inside if not any(a != b and a.startswith(b) for b in inside))
