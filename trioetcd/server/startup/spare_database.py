"""Uses the database under another name, if a starting member finds `db.lmdb` unusable.

A copy that drops hard links can leave the data in `db` alone, on all members at once.  Release
0.9.0 has then renamed that file to `db.unused`.
"""

from __future__ import annotations

from dataclasses import replace

from trioetcd.actors.backend.database_link import HOW_TO_USE
from trioetcd.server.errors import as_start_error
from trioetcd.server.startup.actions import Situation
from trioetcd.server.startup.disk_state import classify
from trioetcd.server.startup.inspection import inspect


def with_spare_database(situation: Situation) -> Situation:
    """Put a spare that fits the log into place, or else name it in the problem.  Blocks.

    Raises StartError.
    """
    directory, facts, state = situation.directory, situation.facts, situation.state
    if facts is None or facts.database.has_successor:
        return situation
    if facts.database.position.index and not state.database_fault:
        return situation
    steps = []
    with as_start_error():
        for spare in directory.spare_databases():
            if not (objection := _objection(situation, spare)):
                return _use(situation, spare)
            steps.append(f"{spare} is kept, but not used ({objection}): {HOW_TO_USE}")
    if not (steps and state.problem):  # without a problem, the log has all data
        return situation
    situation.log.warning(step := "; ".join(steps))
    # The step takes the place of the usual advice, which would move the spare away.
    state = replace(state, problem=f"{state.problem}; {step}", database_advice=step)
    return replace(situation, state=state)


def _objection(situation: Situation, spare: str) -> str:
    from trioetcd.server.storage.database_fit import why_unfit  # rarely used

    if not situation.settings.auto_repair:
        return "--auto-repair is off"
    return why_unfit(situation.directory.disk, spare, situation.directory.paths.wal)


def _use(situation: Situation, spare: str) -> Situation:
    directory, settings, log = situation.directory, situation.settings, situation.log
    directory.use_spare_database(spare, log)
    problem = situation.state.problem or "it is missing or empty"
    log.warning("replaced db.lmdb by a database that fits the log", path=spare, error=problem)
    facts = inspect(directory, settings)
    return replace(situation, facts=facts, state=classify(facts, settings))
