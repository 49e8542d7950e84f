"""Log records name their real origin, and contain no password or token."""

import base64
import inspect
import logging
import re
import signal

import grpc
import hpack
import pytest

from tests.client.lifecycle.process import CLIENTS, PROGRAMS, output_of, started
from tests.free_port import free_port
from trioetcd import NodeSettings, blocking
from trioetcd.client.errors import log
from trioetcd.testing import serve
from trioetcd.wire.pb import etcdserverpb

PASSWORD = "correct-horse-battery"
SIMPLE_TOKEN = re.compile(r"[a-zA-Z]{16}\.\d+")
VERBOSE = PROGRAMS / "debug_logging.py"


@pytest.fixture(scope="module")
def url():
    with serve(settings=NodeSettings(root_password=PASSWORD, bcrypt_cost=4)) as server:
        yield server.url


def assert_no_secrets(output: str) -> None:
    assert PASSWORD not in output
    assert PASSWORD.encode().hex() not in output
    assert base64.b64encode(f"root:{PASSWORD}".encode()).decode() not in output
    assert not SIMPLE_TOKEN.search(output)
    # These libraries log whole header blocks, in which a token may be in the Huffman code.
    assert not re.search(r"^[\w ]+:(hpack|h2|hyperframe)\b", output, re.MULTILINE)


def put_with_grpcio(address: str) -> None:
    """Log in and write, as another client would."""
    login = etcdserverpb.AuthenticateRequest(name="root", password=PASSWORD).SerializeToString()
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        response = channel.unary_unary("/etcdserverpb.Auth/Authenticate")(login, timeout=30)
        token = etcdserverpb.AuthenticateResponse.FromString(response).token
        assert SIMPLE_TOKEN.fullmatch(token)
        put = channel.unary_unary("/etcdserverpb.KV/Put")
        request = etcdserverpb.PutRequest(key=b"a").SerializeToString()
        put(request, timeout=30, metadata=[("token", token)])
        with pytest.raises(grpc.RpcError, match="invalid auth token"):
            put(request, timeout=30, metadata=[("token", "a" * 16 + ".1")])


@pytest.mark.realtime
@pytest.mark.parametrize("is_embedded", [False, True])
@pytest.mark.parametrize("client", CLIENTS)
def test_clients_and_embedded_members_log_no_secret(url, client, is_embedded):
    output = output_of(VERBOSE, client, "" if is_embedded else url, PASSWORD)
    assert ("trioetcd.node" in output) == is_embedded
    assert_no_secrets(output)


@pytest.mark.realtime
@pytest.mark.parametrize(
    "login",
    [
        f"--endpoints=URL --user=root:{PASSWORD}",
        f"--endpoints=URL --user=root --password={PASSWORD}",
        f"--endpoints=http://root:{PASSWORD}@ADDRESS",
    ],
)
def test_ctl_logs_no_secret(url, login):
    flags = login.replace("URL", url).replace("ADDRESS", url.removeprefix("http://")).split()
    output = output_of(VERBOSE, "ctl", "--debug", *flags, "put", "a", "b")
    assert output.endswith("OK\n")
    assert_no_secrets(output)


@pytest.mark.realtime
def test_the_proxy_logs_no_secret(url):
    address = f"127.0.0.1:{free_port()}"
    flags = "--debug", f"--endpoints={url}", f"--listen-addr={address}"
    with started(VERBOSE, "grpc-proxy", "start", *flags) as proxy:
        proxy.expect("started gRPC proxy")
        put_with_grpcio(address)
        proxy.send_signal(signal.SIGINT)
        proxy.expect_exit()
    assert_no_secrets(proxy.output)


@pytest.mark.slow
def test_an_embedded_member_logs_no_secret_of_another_client(caplog):
    caplog.set_level(1)
    settings = NodeSettings(root_password=PASSWORD, bcrypt_cost=4)
    with blocking.open_node(settings, listen=["http://127.0.0.1:0"]) as node:
        put_with_grpcio(node.client_urls[0].removeprefix("http://"))
    assert_no_secrets("\n".join(f"LEVEL:{one.name}:{one.getMessage()}" for one in caplog.records))


class Bridge(logging.Handler):
    """Finds a record's origin on the stack, as the usual bridge to loguru does."""

    def __init__(self) -> None:
        super().__init__()
        self.origins: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        frame = inspect.currentframe().f_back
        while frame.f_globals["__name__"] == "logging":
            frame = frame.f_back
        self.origins.add(frame.f_globals["__name__"])


def test_a_handler_finds_the_origin_of_a_record_on_the_stack(caplog, monkeypatch):
    caplog.set_level(logging.DEBUG)
    monkeypatch.setattr(logging.root, "handlers", [bridge := Bridge()])
    log.warning("a line of the client")
    hpack.Encoder().encode([("x-api-key", "of another HTTP/2 client")])
    assert bridge.origins == {__name__, "hpack.hpack"}
