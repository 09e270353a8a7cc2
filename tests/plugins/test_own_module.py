"""A test's app has its own file, and no other test file."""

from tests.plugins.own_module import imported_test_files


def test_only_the_running_test_file_is_imported():
    assert imported_test_files() == [__name__]
