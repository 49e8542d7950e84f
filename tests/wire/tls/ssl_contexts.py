"""Contexts of Python's `ssl` that verify certificates by themselves: other programs than ours."""

import ssl

from trioetcd.wire.tls.factory import TLSSettings


def client_context(settings: TLSSettings) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if settings.skip_verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return _finished(context, settings, ["h2"])


def server_context(settings: TLSSettings) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.num_tickets = 0
    return _finished(context, settings, ["h2", "http/1.1"])


def _finished(context: ssl.SSLContext, settings: TLSSettings, alpn: list[str]) -> ssl.SSLContext:
    if settings.cert_file:
        context.load_cert_chain(settings.cert_file, settings.key_file)
    if settings.trusted_ca_file:
        context.load_verify_locations(settings.trusted_ca_file)
    if settings.max_version == "TLS1.2":
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(alpn)
    return context


class StdlibPeer:
    """The other end of a `TLSEngine`, in memory.  Errors are those of `ssl`."""

    def __init__(
        self,
        context: ssl.SSLContext,
        server_name: str | None = None,
        session: ssl.SSLSession | None = None,
    ) -> None:
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.ssl = context.wrap_bio(incoming, outgoing, server_name is None, server_name, session)
        self.feed, self.drain, self.write = incoming.write, outgoing.read, self.ssl.write

    def do_handshake(self) -> bool:
        try:
            self.ssl.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def read(self, limit: int) -> bytes | None:
        try:
            return self.ssl.read(limit)
        except ssl.SSLWantReadError:
            return None
