"""What counts as a `with` statement.  These tests are quick, so that they run on every Python."""

from contextlib import ExitStack

from trioetcd.process.statements import Statement, tracked_exit


class Manager:
    def __enter__(self):
        return Statement(self)

    @tracked_exit
    def __exit__(self, *_):
        pass


def test_the_end_of_a_statement_is_seen():
    for _ in range(5000):  # Python specializes the instructions that run often
        with Manager() as statement:
            assert not statement.has_ended
        assert statement.has_ended


def test_a_discarded_exit_stack_ends_nothing():
    with ExitStack() as stack:
        statement = stack.enter_context(Manager())
        stack.pop_all()
    assert not statement.has_ended


def test_a_discarded_exit_method_ends_nothing():
    manager = Manager()
    leave = manager.__exit__
    statement = manager.__enter__()
    del leave
    assert not statement.has_ended
