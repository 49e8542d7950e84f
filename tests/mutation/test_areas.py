"""The mutation command is not part of CI, so this test notices when its files have moved."""

import pytest

from tests.mutation.areas import AREAS


@pytest.mark.parametrize("area", AREAS, ids=lambda area: area.name)
def test_the_files_of_an_area_and_of_its_equivalent_mutants_exist(area):
    assert any(path.name.startswith("test_") for path in area.tests)
    assert {name.partition(".")[0] for name in area.equivalents} <= {
        path.stem for path in area.sources
    }
