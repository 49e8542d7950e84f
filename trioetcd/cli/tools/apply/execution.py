"""The calls of `apply`: reads what a plan needs, tries its transaction, and carries it out.

A change of roles or users ends a JSON Web Token.  The session's client then logs in again.
"""

import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from itertools import batched

from trioetcd.cli.ctl.batches import batches, describe_key, exceeds_limit, run_parallel, send_batch
from trioetcd.cli.ctl.revisions import keys_at
from trioetcd.cli.ctl.session import Session, error_text
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.progress import Progress
from trioetcd.cli.tools.apply import transactions
from trioetcd.cli.tools.apply.desired import Desired, Limits
from trioetcd.cli.tools.apply.plan import (
    AddRole,
    AddUser,
    KeyChange,
    Obstacle,
    Plan,
    Present,
    SetMembership,
    SetPermission,
    SetQuota,
    Step,
    is_lookalike,
    is_prunable,
)
from trioetcd.cli.tools.quota import quota_calls
from trioetcd.cli.tools.trial_writes import try_transaction, try_writes
from trioetcd.client import KeyValue
from trioetcd.client.errors import NotApplied
from trioetcd.client.recipes.queue.protocol.keys import ATTEMPT, CLAIMS
from trioetcd.client.txn import get
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import (
    EtcdError,
    LeaseNotFound,
    PermissionDenied,
    QuotaExceeded,
    TooManyOperations,
)
from trioetcd.wire.pb import etcdserverpb

# The search for keys to prune stops here, at about as many keys as fit into a request.
MAX_PRUNED_KEYS, MAX_PRUNED_BYTES = 10_000, 256 << 20
PASSWORD_BYTES = 32  # of randomness
CHANGED_MEANWHILE = "the cluster has changed since the plan was made; run the command again"
PARALLEL_TRIALS = 8


# Reading


async def read_present(session: Session, desired: Desired) -> Present:
    """Raises CommandFailed or EtcdError."""
    present = Present()
    try:
        await _read_access(session, desired, present)
        if desired.quotas:
            async with quota_calls(session, "List") as calls:
                quotas = await calls.quotas()
            present.quotas = {one.prefix: Limits(one.max_bytes, one.max_keys) for one in quotas}
    except PermissionDenied as error:
        text = "a file with roles, users or quotas needs the role root"
        raise CommandFailed(f"{error_text(error)}: {text}") from error
    if desired.prunes:
        await _read_prefixes(session, desired, present)
        for prefix in desired.outer_prefixes():
            await _read_outer_claims(session, prefix, present)
    else:
        await _read_keys(session, list(desired.keys), present)
    return present


async def _read_access(session: Session, desired: Desired, present: Present) -> None:
    if not (desired.roles or desired.users):
        return
    auth = (await session.client()).auth
    with session.limit():
        present.role_names, users = set(await auth.roles()), set(await auth.users())
    for role in desired.roles.keys() & present.role_names:
        with session.limit():
            present.roles[role] = await auth.permissions(role)
    for user in desired.users.keys() & users:
        with session.limit():
            present.users[user] = await auth.roles_of(user)


async def _read_keys(session: Session, keys: list[bytes], present: Present) -> None:
    """Read only the file's keys, because the prefix may have millions of others."""
    client = await session.client()

    async def read(batch: Sequence[bytes]) -> None:
        with session.limit():
            found = await client.txn(then=[get(key) for key in batch])
        present.keys |= {kv.key: kv for listing in found.listings for kv in listing}

    for batch in batches(keys, len):
        await send_batch(batch, read, describe_key)


async def _read_prefixes(session: Session, desired: Desired, present: Present) -> None:
    count = size = read = 0
    with Progress(session.console) as progress:
        async for kv in _keys_under(session, desired.outer_prefixes()):
            read += 1
            progress.show(f"read {read} keys")
            if kv.key in desired.keys:
                present.keys[kv.key] = kv
            elif is_prunable(kv, lookalikes=desired.prunes_lookalikes):
                present.keys[kv.key] = kv
                count, size = count + 1, size + len(kv.key) + len(kv.value)
                if count > MAX_PRUNED_KEYS or size > MAX_PRUNED_BYTES:
                    raise Obstacle(
                        f"--prune would delete {count} keys or more, which is too much for one "
                        "transaction; nothing was changed, so prune narrower prefixes first"
                    )
            elif not is_lookalike(kv):
                present.spared += 1
                _note_claim(kv.key, present)
            elif len(present.lookalikes) < MAX_PRUNED_KEYS:
                present.lookalikes.append(kv.key)
            else:
                present.more_lookalikes += 1


async def _keys_under(session: Session, prefixes: list[bytes]) -> AsyncIterator[KeyValue]:
    for prefix in prefixes:
        async for kv in keys_at(session, *prefix_range(prefix), 0):
            yield kv


async def _read_outer_claims(session: Session, prefix: bytes, present: Present) -> None:
    """Read the claims of queues whose namespace ends at a slash before the end of the prefix.

    A claim's key is the item's key with CLAIMS inserted after the namespace.  So the claims of the
    items under `app/jobs/` may be under `__claims/app/jobs/` or `app/__claims/jobs/`.
    """
    for at in (0, *(at + 1 for at, byte in enumerate(prefix[:-1]) if byte == ord("/"))):
        claims = prefix_range(prefix[:at] + CLAIMS + prefix[at:])
        with suppress(PermissionDenied):  # the user has no part in such a queue
            async for kv in keys_at(session, *claims, 0, keys_only=True):
                _note_claim(kv.key, present)


def _note_claim(key: bytes, present: Present) -> None:
    """A key of any form is an item once a worker has claimed it; see `QueueKeys.is_item`."""
    if CLAIMS in key:
        present.claimed.add(key.replace(CLAIMS, b"", 1).removesuffix(ATTEMPT))


# Writing


async def tried_transaction(session: Session, plan: Plan) -> etcdserverpb.TxnRequest | None:
    """The transaction of the plan's keys, once the server has shown that it accepts it.

    No call reports a server's limits, so trials find the first form that fits.  The unchanged keys
    can do without guards: a write to one of them is as if it came just afterwards.

    Raises:
        CommandFailed: there are too many changes.
        EtcdError: a permission or an alarm forbids the writes.
    """
    if not plan.keys:
        return None
    if plan.unchanged:
        request = transactions.flat(plan.keys, plan.unchanged)
        if not await _exceeded_limit(session, request):
            return request
    request = transactions.flat(plan.keys)
    if not (refusal := await _exceeded_limit(session, request)):
        return request
    tree = transactions.nested(plan.keys, missing_lease=secrets.randbits(62) | 1 << 62)
    if (needed := transactions.operations_needed(tree)) < len(plan.keys):
        request = tree
        if not (refusal := await _exceeded_limit(session, tree)):
            await _try_unnested(session, plan.keys, needed)
            return tree
    raise _too_many_changes(len(plan.keys), request, refusal)


async def _exceeded_limit(session: Session, request: etcdserverpb.TxnRequest) -> EtcdError | None:
    """The error of a request that is too large.  Any other refusal is raised."""
    try:
        await try_transaction(session, request)
    except EtcdError as error:
        if not exceeds_limit(error):
            raise
        return error
    return None


def _too_many_changes(
    count: int, request: etcdserverpb.TxnRequest, refusal: EtcdError
) -> CommandFailed:
    if isinstance(refusal, TooManyOperations):
        needed = transactions.operations_needed(request)
        need = f"a --max-txn-ops of {needed}, but the members have less"
    else:
        need = f"{request.ByteSize()} bytes, which exceeds --max-request-bytes, 1.5 MiB by default"
    return CommandFailed(
        f"too many changes for one transaction: {count} keys need {need}; nothing was changed, so "
        "apply the change in parts"
    )


async def _try_unnested(session: Session, changes: list[KeyChange], at_once: int) -> None:
    """Older releases of etcd do not apply permissions and NOSPACE to nested transactions."""
    writes = [(one.key, one.value is None) for one in changes]
    parts = batched(writes, at_once, strict=False)
    await run_parallel(PARALLEL_TRIALS, parts, lambda part: try_writes(session, part))


async def carry_out(session: Session, plan: Plan, keys: etcdserverpb.TxnRequest | None) -> None:
    """Make the plan's writes in their order.  Raises CommandFailed, which says how far it got."""
    writes: list[Step | etcdserverpb.TxnRequest] = [*plan.before_keys, *([keys] if keys else [])]
    writes += [*plan.granting, *plan.revoking]
    with Progress(session.console) as progress:
        for done, write in enumerate(writes):
            progress.show(f"made {done} of {len(writes)} writes")
            try:
                is_made = await _write(session, write)
            except (EtcdError, CommandFailed) as error:
                raise CommandFailed(_interruption(error, done)) from error
            if not is_made:
                so_far = "only quotas were raised" if done else "nothing was changed"
                raise CommandFailed(f"{so_far}: {CHANGED_MEANWHILE}")


def _interruption(error: EtcdError | CommandFailed, done: int) -> str:
    reason = error.text if isinstance(error, CommandFailed | QuotaExceeded) else error_text(error)
    is_too_large = isinstance(error, EtcdError) and exceeds_limit(error)
    is_refused = is_too_large or isinstance(error, QuotaExceeded | PermissionDenied | NotApplied)
    if is_refused and not done:
        return f"{reason}; nothing was changed"
    return f"{reason}; the plan may be partly applied, so run the command again to see what is left"


async def _write(session: Session, write: Step | etcdserverpb.TxnRequest) -> bool:
    """Returns False if a guard has failed."""
    if isinstance(write, etcdserverpb.TxnRequest):
        path, kind = "/etcdserverpb.KV/Txn", etcdserverpb.TxnResponse
        try:
            return (await session.call(path, write, kind, is_write=True)).succeeded
        except LeaseNotFound:  # see `transactions.nested`
            return False
    if isinstance(write, SetQuota):
        await _set_quota(session, write.prefix, write.limits)
    else:
        await _change_access(session, write)
    return True


async def _change_access(session: Session, step: Step) -> None:
    auth = (await session.client()).auth
    with session.limit():
        match step:
            case AddRole(role):
                await auth.add_role(role)
            case AddUser(user):  # one that is added without a password can never get one
                await auth.add_user(user, secrets.token_urlsafe(PASSWORD_BYTES))
            case SetPermission(role, (key, end), access):
                if access is None:
                    await auth.revoke(role, key, end=end)
                else:
                    await auth.grant(role, key, end=end, access=access)
            case SetMembership(user, role, is_member):
                await (auth.grant_role if is_member else auth.revoke_role)(user, role)


async def _set_quota(session: Session, prefix: bytes, limits: Limits) -> None:
    if limits == Limits():
        async with quota_calls(session, "Remove") as calls:
            await calls.remove_quota(prefix)
    else:
        async with quota_calls(session, "Set") as calls:
            await calls.set_quota(prefix, max_bytes=limits.max_bytes, max_keys=limits.max_keys)
