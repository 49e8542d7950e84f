"""Turns to a database under another name, if neither `db.lmdb` nor the log has a member's data.

A copy that drops hard links can leave the data in `db` alone, on all members at once, so that no
peer can send them.  A spare that is not used changes nothing but the member's messages.
"""

import os.path
from dataclasses import replace

from trioetcd.actors.backend.database_link import HOW_TO_USE
from trioetcd.server.errors import as_start_error
from trioetcd.server.integrity.rebuild import CannotRebuild, require_room, require_whole_log
from trioetcd.server.startup.actions import Situation
from trioetcd.server.startup.disk_state import Condition, classify
from trioetcd.server.startup.inspection import inspect


def with_spare_database(situation: Situation) -> Situation:
    """Put a spare that fits the log into place, or else name it in the problem.  Blocks.

    Raises StartError.
    """
    directory, facts, state = situation.directory, situation.facts, situation.state
    if facts is None or facts.database.has_successor or not state.problem:
        return situation
    if facts.database.position.index and not state.database_fault:
        return situation
    steps = []
    with as_start_error():
        spares = directory.spare_databases()
        if not spares or _can_replay(situation, spares[0]):
            return situation
        for spare in spares:
            if not (objection := _objection(situation, spare)):
                return _use(situation, spare)
            steps.append(f"{spare} is kept, but not used ({objection}): {HOW_TO_USE}")
    situation.log.warning(step := "; ".join(steps))
    # The step takes the place of the usual advice, which would move the spare away.
    state = replace(state, problem=f"{state.problem}; {step}", database_advice=step)
    return replace(situation, state=state)


def _can_replay(situation: Situation, spare: str) -> bool:
    """Whether the member will rebuild its database, which may become as large as the spare."""
    disk, paths = situation.directory.disk, situation.directory.paths
    is_log_intact = situation.state.condition is Condition.DATABASE_DAMAGED
    if not (is_log_intact and situation.settings.auto_repair):
        return False
    try:
        require_room(disk, paths.snap, os.path.getsize(spare))
        require_whole_log(disk, paths.wal, paths.snap)
    except CannotRebuild:
        return False
    return True


def _objection(situation: Situation, spare: str) -> str:
    from trioetcd.server.integrity.database_fit import why_unfit  # rarely used

    if not situation.settings.auto_repair:
        return "--auto-repair is off"
    return why_unfit(situation.directory.disk, spare, situation.directory.paths.wal)


def _use(situation: Situation, spare: str) -> Situation:
    directory, settings, log = situation.directory, situation.settings, situation.log
    directory.use_link_as_database()
    log.warning("db.lmdb had no data, and is linked to db, whose puts match the log", path=spare)
    facts = inspect(directory, settings)
    return replace(situation, facts=facts, state=classify(facts, settings))
