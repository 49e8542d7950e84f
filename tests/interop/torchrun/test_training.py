"""Real torchrun on the CPU, while members and agents are killed."""

import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from tests.interop.processes import clean_environment
from tests.polling import until
from tests.system.cluster import cluster_of

PATIENCE = 120  # seconds
LEASE_SECONDS = 15  # the default


class Step(NamedTuple):
    pid: int
    rank: int
    size: int


class Agent:
    def __init__(self, log, cluster):
        endpoints = ",".join(f"127.0.0.1:{one.client_port}" for one in cluster.members.values())
        command = [
            *(sys.executable, "-m", "torch.distributed.run", "--nnodes=2:3", "--max-restarts=5"),
            *("--rdzv-backend=etcd-v3", f"--rdzv-endpoint={endpoints}", "--rdzv-id=job"),
            *("--rdzv-conf=last_call_timeout=5", "--local-addr=127.0.0.1"),
            Path(__file__).with_name("worker.py"),
        ]
        environment = clean_environment(GLOO_SOCKET_IFNAME="lo", TMPDIR=str(log.parent))
        self.log = log
        with log.open("w") as output:
            self.process = subprocess.Popen(
                command, stdout=output, stderr=output, env=environment, cwd=log.parent
            )

    def steps(self):
        found = re.findall(r"step pid=(\d+) rank=(\d+) size=(\d+)\.", self.log.read_text())
        return [Step(*map(int, one)) for one in found]


@pytest.fixture
def start(tmp_path, rendezvous):
    agents = []

    def start(cluster):
        agents.append(Agent(tmp_path / f"agent{len(agents)}.log", cluster))
        return agents[-1]

    yield start
    for agent in agents:
        agent.process.terminate()
    for agent in agents:
        agent.process.wait(PATIENCE)
        print(agent.log.name, re.sub(r"step .*\n", "", agent.log.read_text()))


async def train(agents):
    """Wait until exactly these agents make a step together, and return each one's last step."""
    seen = {agent: len(agent.steps()) for agent in agents}

    async def have_stepped():
        assert all(agent.process.poll() is None for agent in agents)
        return all(
            any(step.size == len(agents) for step in agent.steps()[count:])
            for agent, count in seen.items()
        )

    await until(have_stepped, PATIENCE, f"a step of {len(agents)} agents")
    return [agent.steps()[-1] for agent in agents]


@pytest.mark.parametrize("kind", ["trioetcd", "etcd-3.5.1"])
async def test_training_survives_the_loss_of_the_leader_and_the_first_agent(kind, tmp_path, start):
    async with cluster_of(kind, tmp_path) as cluster:
        agents = [start(cluster) for _ in range(3)]
        workers = await train(agents)

        leader = await cluster.leader()
        await leader.end()
        await cluster.leader()
        await trio.sleep(LEASE_SECONDS + 2)
        assert await train(agents) == workers
        leader.start()

        await (await cluster.leader()).end()
        agents.pop([worker.rank for worker in workers].index(0)).process.kill()
        await train(agents)

        agents.append(start(cluster))
        await train(agents)

        (tmp_path / "finish").touch()
        for agent in agents:
            assert await trio.to_thread.run_sync(agent.process.wait, PATIENCE) == 0
            assert "exit barrier" not in agent.log.read_text()
