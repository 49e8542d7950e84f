"""Users for tests of what commands show to whom."""

from trioetcd import Client

ROOT = "--user=root:secret"


async def enable_users(client: Client, prefixes: dict[str, list[str]]) -> None:
    """Add root, and users who may read and write some prefixes.  All passwords are `secret`."""
    auth = client.auth
    for name, own in {"root": [], **prefixes}.items():
        await auth.add_user(name, "secret")
        await auth.add_role(name)
        await auth.grant_role(name, name)
        for prefix in own:
            await auth.grant(name, prefix=prefix, access="readwrite")
    await auth.enable()
