"""The Monitor service."""

import pytest

from tests.cli.tools.doctor.advice.operator import Operator, operate
from tests.seams import open_node
from tests.server.node.caller import Caller
from trioetcd.wire.pb import monitorpb


async def test_the_metrics_name_their_member():
    async with open_node() as node:
        request, kind = monitorpb.MetricsRequest(), monitorpb.MetricsResponse
        answer = await Caller(node).call("/monitorpb.Monitor/Metrics", request, kind)
    assert f'etcd_server_id{{server_id="{node.member_id:x}"}} 1' in answer.text


@pytest.mark.slow
def test_a_probe_shows_a_partition_that_has_just_begun():
    async def play(operator: Operator) -> None:
        async def reached() -> set[int]:
            request, kind = monitorpb.ProbeVotersRequest(), monitorpb.ProbeVotersResponse
            caller = Caller(operator["m2"].node)
            return set((await caller.call("/monitorpb.Monitor/ProbeVoters", request, kind)).reached)

        first, third = (operator[name].node.member_id for name in ("m1", "m3"))
        await operator.expect_health()
        assert await reached() == {first, third}
        operator.network.cut(["m2"], ["m3"])
        assert await reached() == {first}

    operate(play)
