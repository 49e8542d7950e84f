"""The version that members agree on."""

import pytest

from trioetcd.actors.cluster.versions import (
    cluster_version_of,
    decide_cluster_version,
    may_include_3_4,
    parse_version,
)


@pytest.mark.parametrize(
    ("current", "servers", "decided"),
    [
        ("", ["3.6.1"], "3.6.0"),
        ("", ["3.6.1", "3.5.12", "3.7.0"], "3.5.0"),
        ("", ["3.6.1", None], "3.0.0"),  # begun with the lowest while one cannot be asked
        ("", ["3.6.1", "x"], "3.0.0"),
        ("3.0.0", ["3.6.1", "3.6.0"], "3.6.0"),
        ("3.0.0", ["3.6.1", None], None),
        ("3.5.0", ["3.6.1", "3.5.9"], None),
        ("3.5.0", ["3.7.0", "3.10.0"], "3.7.0"),
        ("3.6.0", ["3.5.9"], None),  # never back by itself
        ("3.6.0", [], None),
    ],
)
def test_the_cluster_version_is_that_of_the_oldest_member(
    current: str, servers: list[str | None], decided: str | None
):
    assert decide_cluster_version(current, servers) == decided


@pytest.mark.parametrize(
    ("cluster", "own", "etcd", "expected"),
    [
        ("3.4.0", "3.6.0", [], True),
        ("3.5.0", "3.5.0", ["3.5.1"], False),
        *(
            (undecided, *case)
            for undecided in ("", "3.0.0")
            for case in [
                ("3.6.0", [], False),
                ("3.4.0", [], True),
                ("3.6.0", ["3.4.23"], True),
                ("3.6.0", ["3.5.1"], True),
                ("3.6.0", ["3.6.14"], False),
                ("3.7.0", ["3.7.1"], False),
                ("3.4.0", ["3.7.1"], False),
            ]
        ),
    ],
)
def test_v2_requests_are_written_for_etcd_3_4_and_never_for_3_7(cluster, own, etcd, expected):
    assert may_include_3_4(cluster, own, etcd) is expected


def test_patches_do_not_count():
    assert cluster_version_of("3.6.4") == cluster_version_of("v3.6.0-rc.1+x") == "3.6.0"
    assert parse_version("3.10.2") == (3, 10, 2)
    with pytest.raises(ValueError, match="not a version"):
        parse_version("3.6")
