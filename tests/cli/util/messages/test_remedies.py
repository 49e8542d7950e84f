"""A command adds a remedy to each kind of error that a data directory or a migration has."""

import inspect

import pytest

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.messages.migration import explained
from trioetcd.server.offline.errors import DataDirError, NoUsableDatabase
from trioetcd.server.offline.migration.errors import CannotMove


def said(error: Exception) -> str:
    with pytest.raises(CommandFailed) as failed, explained():
        raise error
    return failed.value.text


@pytest.mark.parametrize("kind", [*DataDirError.__subclasses__(), *CannotMove.__subclasses__()])
def test_each_kind_of_error_has_a_remedy(kind):
    has_own_arguments = "__init__" in vars(kind)
    names = inspect.getfullargspec(kind).args[1:] if has_own_arguments else ["the cause"]
    error = kind(*names)
    assert len(said(error)) > len(str(error))


@pytest.mark.parametrize(
    "error", [DataDirError("cause"), CannotMove("cause"), NoUsableDatabase("cause", spares=[])]
)
def test_an_error_without_a_remedy_is_shown_as_it_is(error):
    assert said(error) == "cause"
