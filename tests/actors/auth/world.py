"""An auth store in memory, with a user that has the role root."""

import base64
import random
from collections.abc import Callable

import trio
from jwt import PyJWK
from jwt.algorithms import HMACAlgorithm

from trioetcd.actors.auth.access_checks import AccessChecks
from trioetcd.actors.auth.simple_tokens import SimpleTokens
from trioetcd.actors.auth.store import READ, ROOT, WRITE, AuthStore
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.wire.pb import authpb, etcdserverpb

HASH = b"$2a$10$abc"


class Rows:
    """A backend of nothing but dictionaries."""

    def __init__(self) -> None:
        self.buckets: dict[str, dict[bytes, bytes]] = {}

    def get(self, bucket: str, key: bytes) -> bytes | None:
        return self.buckets.get(bucket, {}).get(key)

    def scan(self, bucket: str) -> list[tuple[bytes, bytes]]:
        return sorted(self.buckets.get(bucket, {}).items())

    def put(self, bucket: str, key: bytes, value: bytes) -> None:
        self.buckets.setdefault(bucket, {})[key] = value

    def delete(self, bucket: str, key: bytes) -> None:
        self.buckets.get(bucket, {}).pop(key, None)


class Clock:
    now = 0.0

    def __call__(self) -> float:
        return self.now


def simple_tokens(
    clock: Callable[[], float] | None = None, applied: Callable[[], int] = lambda: 1 << 62
) -> SimpleTokens:
    return SimpleTokens(300.0, clock or Clock(), random.Random(1), applied)


def auth_store(rows: Rows | None = None) -> AuthStore:
    return AuthStore(rows or Rows(), simple_tokens())


def permissions(store: AuthStore | None = None) -> Permissions:
    """Return the checks of the API.  Authentication is off, unless it is on in `store`."""

    async def never(index: int) -> None:
        raise AssertionError(f"waits for {index}")

    rows = Rows()
    checks = AccessChecks(store or auth_store(rows), LeaseTable(rows, min_ttl=1))
    return Permissions(
        checks,
        simple_tokens(),
        lambda index: False,
        never,
        trio.lowlevel.checkpoint,
        trusts_certificates=False,
        timeout=7.0,
    )


def add(store: AuthStore, name: str, *, no_password: bool = False, hashed: bytes = HASH) -> None:
    store.add_user(
        etcdserverpb.AuthUserAddRequest(
            name=name,
            hashedPassword=base64.b64encode(hashed).decode(),
            options=authpb.UserAddOptions(no_password=no_password),
        )
    )


def grant(store: AuthStore, role: str, kind: int, key: bytes, end: bytes = b"") -> None:
    permission = authpb.Permission(permType=kind, key=key, range_end=end)
    store.grant_permission(etcdserverpb.AuthRoleGrantPermissionRequest(name=role, perm=permission))


def enabled(rows: Rows | None = None) -> AuthStore:
    """Root may do all, alice may read [a, c) and write b."""
    store = auth_store(rows)
    add(store, ROOT)
    store.grant_role(ROOT, ROOT)
    add(store, "alice")
    store.add_role("r")
    grant(store, "r", READ, b"a", b"c")
    grant(store, "r", WRITE, b"b")
    store.grant_role("alice", "r")
    store.enable()
    return store


def now(store: AuthStore, name: str) -> Principal:
    return Principal(name, store.revision)


def change_password(store: AuthStore, name: str) -> None:
    hashed = base64.b64encode(b"new").decode()
    store.change_password(
        etcdserverpb.AuthUserChangePasswordRequest(name=name, hashedPassword=hashed)
    )


def shared_key(secret: bytes) -> PyJWK:
    """The key with which another program signs tokens by the method HS256."""
    return PyJWK(HMACAlgorithm.to_jwk(secret, as_dict=True), "HS256")
