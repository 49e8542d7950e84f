#!/usr/bin/env python3
"""Run simulated clusters.  Each seed chooses its own features and faults.

    python scripts/simulate.py --seeds 1000 --jobs 4
    python scripts/simulate.py --faults full-disk,kill    # these faults, with random features
    python scripts/simulate.py --features backup,quotas   # these features, with random faults
    python scripts/simulate.py --bulk                     # thousands of keys, much at once
    python scripts/simulate.py --recipes                  # the client's recipes, with its faults
    python scripts/simulate.py --recipes lock,stm --recipe-faults client-pause,lost-response
    python scripts/simulate.py --operators                # procedures on production and staging
    python scripts/simulate.py --seed 48213 --trace       # one seed again, line by line

It prints the seeds that break a promise (see tests/sim/simulation.py), and exits with status 1 if
there are any.  A final table shows in how many of the passing seeds each feature and fault was
chosen, in how many it took effect, and how many times in all.
Without any option that selects a scenario, every fifth seed runs half of the recipes, and every
tenth the operators' procedures.
A seed means the same run only with the same code and the same options.
"""

import argparse
import multiprocessing
import sys
import time
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.sim.bulk import Bulk, simulate_bulk
from tests.sim.checks.comparison import expecting_same_data
from tests.sim.faults import FAULTS
from tests.sim.features import FEATURES
from tests.sim.operators.simulation import OperatorScenario, simulate_operators
from tests.sim.recipes.faults import RECIPE_FAULTS
from tests.sim.recipes.simulation import RecipeScenario, simulate_recipes
from tests.sim.recipes.workloads import RECIPES
from tests.sim.scenario import Scenario
from tests.sim.simulation import Outcome, simulate
from trioetcd.testing.trace import Trace

REPORT_EVERY = 100  # seeds
MESSAGE_CHARACTERS = 1000  # that are shown of a failure
RECIPES_EVERY = 5  # seeds of the default simulation
OPERATORS_EVERY = 10  # likewise
PROCEDURES = OperatorScenario().procedures
type AnyScenario = Scenario | Bulk | RecipeScenario | OperatorScenario


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", type=int, default=1000, help="how many (default: 1000)")
    parser.add_argument("--first", type=int, default=0, help="the first of them (default: 0)")
    parser.add_argument("--seed", type=int, help="only this one")
    parser.add_argument("--jobs", type=int, default=1, help="processes")
    parser.add_argument("--until", metavar="KIND", help="stop at a violation such as StaleRead")
    parser.add_argument("--trace", action="store_true", help="with --seed: show what happens")
    parser.add_argument("--bulk", action="store_true", help="see tests/sim/bulk.py")
    parser.add_argument("--actions", help="with --bulk: what clients do, as in list,compact")
    parser.add_argument(
        "--recipes", nargs="?", const=(), type=partial(names_in, RECIPES), help=", ".join(RECIPES)
    )
    parser.add_argument(
        "--recipe-faults", type=partial(names_in, RECIPE_FAULTS), help=", ".join(RECIPE_FAULTS)
    )
    parser.add_argument(
        "--operators",
        nargs="?",
        const=PROCEDURES,
        type=partial(names_in, PROCEDURES),
        help=", ".join(PROCEDURES),
    )
    chosen = parser.add_argument_group("chosen by the seed unless given")
    chosen.add_argument("--members", type=int, help="voters")
    chosen.add_argument("--features", type=partial(names_in, FEATURES), help=", ".join(FEATURES))
    chosen.add_argument("--faults", type=partial(names_in, FAULTS), help=", ".join(FAULTS))
    chosen.add_argument("--seconds", type=float, help="simulated time within which faults begin")
    chosen.add_argument("--pause", type=float, help="mean seconds between a client's calls")
    return parser.parse_args()


def names_in(known: Collection[str], text: str) -> tuple[str, ...]:
    names = tuple(filter(None, text.split(",")))
    for name in names:
        if name not in known:
            raise argparse.ArgumentTypeError(f"{name} is not one of {', '.join(known)}")
    return names


def scenario_of(options: argparse.Namespace) -> AnyScenario:
    if options.operators:
        if options.bulk or options.features or options.faults or options.recipes is not None:
            sys.exit(
                "--operators cannot be combined with --bulk, --features, --faults or --recipes"
            )
        return OperatorScenario(members=options.members, procedures=options.operators)
    if options.recipes is not None or options.recipe_faults is not None:
        if options.bulk or options.features or options.faults:
            sys.exit("--recipes cannot be combined with --bulk, --features or --faults")
        return RecipeScenario(
            members=options.members, recipes=options.recipes or None, faults=options.recipe_faults
        )
    if options.bulk:
        kinds = tuple(options.actions.split(",")) if options.actions else ()
        return Bulk(members=options.members or 3, kinds=kinds, faults=options.faults or Bulk.faults)
    return Scenario(
        members=options.members,
        features=options.features,
        faults=options.faults,
        seconds=options.seconds,
        pause=options.pause,
    )


def run(seed: int, scenario: AnyScenario, trace: Trace | None = None) -> Outcome:
    if scenario == Scenario() and (seed + 1) % RECIPES_EVERY == 0:
        scenario = RecipeScenario(size=len(RECIPES) // 2)  # costs as much as another seed
    elif scenario == Scenario() and (seed + 2) % OPERATORS_EVERY == 0:
        scenario = OperatorScenario()
    if isinstance(scenario, Scenario):  # its auditor also checks the leader's comparison
        return simulate(seed, scenario, trace)
    differences: list[Exception] = []
    with expecting_same_data(differences.append):
        outcome = run_without_auditor(seed, scenario, trace)
    if differences:
        raise differences[0]
    return outcome


def run_without_auditor(
    seed: int, scenario: OperatorScenario | RecipeScenario | Bulk, trace: Trace | None
) -> Outcome:
    if isinstance(scenario, OperatorScenario):
        return simulate_operators(seed, scenario, trace)
    if isinstance(scenario, RecipeScenario):
        return simulate_recipes(seed, scenario, trace)
    return simulate_bulk(seed, scenario, trace)


def attempt(seed: int, scenario: AnyScenario) -> Outcome | str:
    """The outcome, or what is wrong, in words."""
    try:
        return run(seed, scenario)
    except Exception as error:
        return f"seed {seed}: {in_short(error)}"


def in_short(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    message = f"{type(error).__name__}: {error}"[:MESSAGE_CHARACTERS]
    return "\n    ".join([message, *getattr(error, "__notes__", ())])


def campaign(seeds: range, scenario: AnyScenario, jobs: int, until: str | None) -> list[Outcome]:
    """Run the seeds, up to a failure of the kind `until`.  Return the passing outcomes."""
    started = time.monotonic()
    passed: list[Outcome] = []
    with multiprocessing.get_context("fork").Pool(jobs, maxtasksperchild=200) as pool:
        outcomes = pool.imap(partial(attempt, scenario=scenario), seeds)
        for done, outcome in enumerate(outcomes, 1):
            if isinstance(outcome, str):
                print(outcome, flush=True)
            else:
                passed.append(outcome)
            is_found = str(outcome).startswith(f"seed {seeds[done - 1]}: {until}:")
            if done % REPORT_EVERY == 0 or done == len(seeds) or is_found:
                print(
                    f"{done} seeds in {time.monotonic() - started:.0f} s, "
                    f"{done - len(passed)} failed; "
                    f"{sum(one.operations for one in passed)} operations",
                    flush=True,
                )
            if is_found:
                break
    return passed


def print_coverage(title: str, names: Collection[str], runs: Sequence[Mapping[str, int]]) -> None:
    print(f"\n{title:24}{'chosen':>8}{'took effect':>13}{'times':>8}")
    for name in names:
        counts = [one[name] for one in runs if name in one]
        print(f"{name:24}{len(counts):8}{sum(map(bool, counts)):13}{sum(counts):8}")


def main() -> None:
    options = arguments()
    scenario = scenario_of(options)
    if options.seed is not None:
        print(run(options.seed, scenario, Trace(print) if options.trace else None))
        return
    seeds = range(options.first, options.first + options.seeds)
    passed = campaign(seeds, scenario, options.jobs, options.until)
    features, faults = [one.features for one in passed], [one.faults for one in passed]
    if isinstance(scenario, Scenario):
        print_coverage("feature", FEATURES, features)
    if isinstance(scenario, Scenario | Bulk):
        print_coverage("fault", scenario.faults or FAULTS, faults)
    if isinstance(scenario, RecipeScenario) or scenario == Scenario():
        print_coverage("recipe", RECIPES, features)
        print_coverage("fault of recipes", RECIPE_FAULTS, faults)
    if isinstance(scenario, OperatorScenario) or scenario == Scenario():
        print_coverage("procedure", PROCEDURES, features)
    sys.exit(0 if len(passed) == options.seeds else 1)


if __name__ == "__main__":
    main()
