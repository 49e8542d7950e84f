"""The limits that a CA sets for the certificates below it: names and policies.

A chain starts with the leaf and ends with a trusted root.
Source: RFC 5280 §4.2.1.10 and §6.1; Go crypto/x509 where it differs (a domain includes its
subdomains for email addresses and URIs too, and a root's own policies are ignored).
"""

from collections.abc import Iterator, Sequence

from trioetcd.wire.certificates.certificate import AltNames, Certificate, Subtrees
from trioetcd.wire.certificates.names import is_domain, parse_ip, parse_mailbox, uri_host

ANY_POLICY = "2.5.29.32.0"


# -- Names


def name_violation(names: AltNames, issuers: Sequence[Certificate]) -> str:
    """Return why one of `issuers` may not sign for `names`; empty if all of them may."""
    for issuer in issuers:
        if issuer.extensions.name_constraints is None:
            continue
        try:
            if violation := next(_violations(names, *issuer.extensions.name_constraints), ""):
                return violation
        except ValueError as error:
            return str(error)
    return ""


def _violations(names: AltNames, permitted: Subtrees, excluded: Subtrees) -> Iterator[str]:
    """Raises ValueError for a name that cannot be compared."""
    for name in names.dns_names:
        if not is_domain(name):
            raise ValueError(f"cannot parse dnsName {name!r}")
        yield from _domain_violations(name, name, permitted.dns_domains, excluded.dns_domains)
    for uri in names.uris if permitted.uri_domains or excluded.uri_domains else ():
        if not has_domain(uri):
            raise ValueError(f"URI {uri!r} cannot be matched against constraints")
        yield from _domain_violations(
            uri, uri_host(uri), permitted.uri_domains, excluded.uri_domains
        )
    for email in names.emails:
        mailbox = parse_mailbox(email)
        domain = mailbox[1]
        if mailbox in excluded.mailboxes or _is_within(domain, excluded.email_domains):
            yield f"{email!r} is excluded"
        is_listed = mailbox in permitted.mailboxes or _is_within(domain, permitted.email_domains)
        if (permitted.mailboxes or permitted.email_domains) and not is_listed:
            yield f"{email!r} is not permitted"
    for address in names.addresses:
        if any(address in network for network in excluded.networks):
            yield f"'{address}' is excluded"
        if permitted.networks and not any(address in network for network in permitted.networks):
            yield f"'{address}' is not permitted"


def has_domain(uri: str) -> bool:
    """Whether a URI has a host that is not an IP address."""
    host = uri_host(uri)
    return bool(host) and is_domain(host) and ":" not in host and parse_ip(host) is None


def _domain_violations(
    name: str, host: str, permitted: set[str], excluded: set[str]
) -> Iterator[str]:
    host = host.lower()
    if _is_within(host, excluded) or _wildcard_covers(host, excluded):
        yield f"{name!r} is excluded"
    if permitted and not _is_within(host, permitted):
        yield f"{name!r} is not permitted"


def _is_within(host: str, domains: set[str]) -> bool:
    """`.example.com` has only subdomains, `example.com` also itself, and "" has every host."""
    if "" in domains or host in domains:
        return True
    dots = (at for at, character in enumerate(host) if character == ".")
    return any(host[at:] in domains or host[at + 1 :] in domains for at in dots)


def _wildcard_covers(host: str, domains: set[str]) -> bool:
    """Whether `host` is like `*.example.com`, and one of the domains like `a.example.com`."""
    parent = host.partition(".")[2]
    if not host.startswith("*") or not parent:
        return False
    return any(domain.partition(".")[2] == parent for domain in domains)


# -- Policies


def satisfies_policies(chain: Sequence[Certificate]) -> bool:
    """Whether a policy is valid along the whole chain, if the chain requires one.

    etcd accepts any policy, so only the deepest level of RFC 5280's policy tree matters.
    """
    if len(chain) == 1:
        return True
    # Each policy that is valid so far, with the policies that continue it in the next certificate.
    valid = {ANY_POLICY: {ANY_POLICY}}
    # How many certificates may follow before a policy is required, before mappings are forbidden,
    # and before ANY_POLICY stops counting.  The loop goes from the root down to the leaf's issuer.
    until_required = until_no_mapping = until_no_any = len(chain)
    for certificate in reversed(chain[1:-1]):
        extensions = certificate.extensions
        allows_any = until_no_any > 0 or certificate.is_self_issued
        valid = _continued(valid, extensions.policies, allows_any)
        if until_no_mapping == 0:
            for policy, _ in extensions.policy_mappings:
                valid.pop(policy, None)
        elif extensions.policies and any(ANY_POLICY in one for one in extensions.policy_mappings):
            return False
        else:
            valid |= _mapped(valid, extensions.policy_mappings)
        step = 0 if certificate.is_self_issued else 1
        until_required = _counted(until_required - step, extensions.require_explicit_policy)
        until_no_mapping = _counted(until_no_mapping - step, extensions.inhibit_policy_mapping)
        until_no_any = _counted(until_no_any - step, extensions.inhibit_any_policy)
    leaf = chain[0].extensions
    is_required = until_required <= 1 or leaf.require_explicit_policy == 0
    return not is_required or bool(_continued(valid, leaf.policies, until_no_any > 0))


def _continued(
    valid: dict[str, set[str]], policies: frozenset[str], allows_any: bool
) -> dict[str, set[str]]:
    """Return the policies that remain valid after a certificate that asserts `policies`."""
    expected = {policy for successors in valid.values() for policy in successors}
    kept = {one for one in policies - {ANY_POLICY} if one in expected or ANY_POLICY in valid}
    if allows_any and ANY_POLICY in policies:
        kept |= expected
    return {policy: {policy} for policy in kept}


def _mapped(valid: dict[str, set[str]], mappings: list[tuple[str, str]]) -> dict[str, set[str]]:
    mapped: dict[str, set[str]] = {}
    for issuer_policy, subject_policy in mappings:
        if issuer_policy in valid or ANY_POLICY in valid:
            mapped.setdefault(issuer_policy, set()).add(subject_policy)
    return mapped


def _counted(remaining: int, limit: int | None) -> int:
    """Lower a countdown to a certificate's own limit, if it has one."""
    return max(0, remaining if limit is None or limit < 0 else min(remaining, limit))
