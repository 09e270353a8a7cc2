import pytest
from tests.release.rig import FORMATS, Rig
from tests.release.upgrades import declare_reads

collect_ignore_glob = ["release-*"]  # a released project has tests of its own


@pytest.fixture(params=FORMATS, ids=lambda folder: folder.name)
def fixtures(request):
    """The folder with the fixtures of one release."""
    return request.param


@pytest.fixture
def rig(fixtures, tmp_path):
    with Rig(fixtures=fixtures, folder=tmp_path) as rig:
        declare_reads(tmp_path)
        yield rig
