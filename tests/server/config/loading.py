"""Loads a server's configuration from flags alone."""

from trioetcd.server.config.server import ServerConfig, load


def no_file(path: str) -> str:
    raise FileNotFoundError(2, "No such file or directory")


def configured(*arguments: str) -> ServerConfig:
    return load(["--data-dir=d", *arguments], {}, no_file)
