"""Opens the storage of a member that needs no survey, without starting the member."""

import random

from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.server.errors import StartError
from trioetcd.server.startup import actions
from trioetcd.server.startup.decision.rules import decide
from trioetcd.server.startup.disk_state import classify
from trioetcd.server.startup.inspection import inspect
from trioetcd.server.startup.plan import Action
from trioetcd.server.startup.survey import Survey
from trioetcd.server.storage.data_directory import Databases, DataDirectory
from trioetcd.wire.support.log import NullLog

NOBODY_RESPONDS = Survey(is_complete=True, seconds=60)


def situation_of(settings, disk) -> actions.Situation:
    """The database is a new one in memory."""
    directory = DataDirectory(settings, disk, Databases(lambda _: MemoryEngine()))
    facts = inspect(directory, settings)
    state = classify(facts, settings)
    return actions.Situation(settings, directory, facts, state, random.Random(1), NullLog())


def open_storage(settings, disk):
    """The directory stays locked until the disk is killed or crashes."""
    situation = situation_of(settings, disk)
    plan = decide(settings, situation.state, NOBODY_RESPONDS, is_embedded=False)
    if plan.action is Action.REFUSE:
        situation.directory.close()
        raise StartError(plan.reason)
    return actions.open_storage(plan, situation)
