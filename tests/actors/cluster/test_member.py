"""JSON with values of wrong types raises ValueError, or gives a result that can be used."""

from tests.wrong_json import wrong_json
from trioetcd.actors.cluster.member import Member, conf_state_from_json, conf_state_json
from trioetcd.actors.raft.types import ConfState


def test_an_accepted_member_can_be_sent_to_clients():
    for data in wrong_json(Member(1, ("http://a:2380",), True, "a", ("http://a:2379",)).to_json()):
        try:
            member = Member.from_json(data)
        except ValueError:
            continue
        assert Member.from_message(member.to_message()) == member


def test_an_accepted_configuration_can_be_written_to_the_log():
    for data in wrong_json(conf_state_json(ConfState((1,), (2,), (3,), (4,)))):
        try:
            state = conf_state_from_json(data)
        except ValueError:
            continue
        assert ConfState.unmarshal(state.marshal()) == state
