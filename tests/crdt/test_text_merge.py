"""Whole versions of a text merge as in git, on one replica and on several that do not see each other."""

import random
import re
import shutil
import subprocess
from itertools import permutations

import pytest

from actonce_crdt import TextDocument
from actonce_crdt.drafts import Draft
from actonce_crdt.text_merge import merge

WORDS = ["Ann", "rent", "40", "euros.", "Zürich", "😀", "東京", "pays", "**never**", "[ ]"]


def text(document):
    return document.read("notes").text


def rewrite(document, new, base=None):
    document.make(document.plan_rewrite("notes", text(document) if base is None else base, new))


def splice(document, start, stop, new, version=None):
    version = version or document.read("notes")
    draft = Draft(version.text)
    draft.splice(start, stop, new)
    document.edit("notes", version.text, version.number, draft.pieces)
    return draft.text


def sync(*documents):
    """Exchange everything, and check that all read the same, as does a replica that joins now."""
    documents = (*documents, TextDocument(99))
    for source, target in permutations(documents, 2):
        target.take(target.parse(source.diff(target.state_vector())))
    assert len({(text(one), one.digest, one.bytes, *one.clashes("notes")) for one in documents}) == 1


def replicas(base, count):
    documents = [TextDocument(client + 1) for client in range(count)]
    rewrite(documents[0], base)
    sync(*documents)
    return documents


def on_one_replica(base, *versions):
    (document,) = replicas(base, 1)
    for version in versions:
        expected = merge(base, text(document), version)
        rewrite(document, version, base)
        assert text(document) == expected
    sync(document)
    return document


def across_a_partition(base, *versions):
    documents = replicas(base, len(versions))
    for document, version in zip(documents, versions, strict=True):
        rewrite(document, version)
        assert text(document) == version
    sync(*documents)
    return documents[0]


anywhere = pytest.mark.parametrize("merged", [on_one_replica, across_a_partition])


@anywhere
@pytest.mark.parametrize(
    ("base", "one", "other", "expected"),
    [
        ("40", "50", "50", "50"),
        ("It is 40 euros\n", "It is 50 euros\n", "It is 50 euros\n", "It is 50 euros\n"),
        ("a\r\nb\r\n", "A\r\nb\r\n", "a\r\nB\r\n", "A\r\nB\r\n"),
        ("# a\nb\n", "# A\nb\n", "# a\nnew\nb\n", "# A\nnew\nb\n"),
        ("a\nb\n", "a\nB\n", "a\nnew\nb\n", "a\nnew\nB\n"),
        ("a", "A", "a\nb", "A\nb"),
        ("a\n", "a", "a\nb\n", "a\nb"),
        ("a\nb", "a", "a\nnew\nb", "a\nnew"),
        ("", "50", "50", "50\n50"),
        ("log\n", "log\npaid\n", "log\npaid\n", "log\npaid\npaid\n"),
        ("is 40\n", "is 50\nnew\n", "is 50\n", "is 50\nnew\n"),
        ("old\nis 40\n", "is 50\n", "is 40\n", "is 50\n"),
        ("Ann sits. Bob runs.", "Ann lies. Bob runs.", "Ann sits. Bob walks.", "Ann lies. Bob walks."),
    ],
)
def test_edits_that_do_not_clash(merged, base, one, other, expected):
    for versions in permutations((one, other)):
        document = merged(base, *versions)
        assert (text(document), document.clashes("notes")) == (expected, [])


@anywhere
@pytest.mark.parametrize(
    ("base", "one", "other", "lines"),
    [
        ("40", "50", "60", ["50", "60"]),
        ("5", "50", "55", ["50", "55"]),
        ("é\nis 40 €\nz\n", "é\nis 50 €\nz\n", "é\nis 60 €\nz\n", ["is 50 €", "is 60 €", "z", "é"]),
        ("is 40\nz\n", "z\n", "is 50\nz\n", ["is 50", "z"]),
    ],
)
def test_a_clash_keeps_both_versions_until_somebody_edits_them(merged, base, one, other, lines):
    for versions in permutations((one, other)):
        document = merged(base, *versions)
        assert sorted(text(document).splitlines()) == lines
        assert [len(clash) for clash in document.clashes("notes")] == [2]
        rewrite(document, one)
        assert (text(document), document.clashes("notes")) == (one, [])


@anywhere
def test_different_words_of_a_sentence_clash(merged):
    document = merged("Ann pays 40", "Bob pays 40", "Ann pays 50")
    assert document.clashes("notes") == [("Bob pays 40\n", "Ann pays 50\n")]


def test_a_sentence_that_is_added_to_a_line_changes_no_other_at_a_commit():
    assert text(on_one_replica("Ann sits.\n", "Ann lies.\n", "Ann sits. Bob runs.\n")) == "Ann lies. Bob runs.\n"


@anywhere
@pytest.mark.parametrize(
    ("base", "one", "other"),
    [
        ("Milk. Open.\nRent. Open.\n", "Rent. Open.\nMilk. Open.\n", "Milk. Paid.\nRent. Open.\n"),
        ("1 Milk. Open.\n2 Rent. Paid.\n", "1 Rent. Paid.\n2 Milk. Open.\n", "1 Milk. Paid.\n2 Rent. Paid.\n"),
        ("1 milk\n2 rent\n3 tax\n", "1 rent\n2 tax\n", "1 milk\n2 tax\n"),
    ],
    ids=["moved", "replaced by a row with the same change", "renumbered"],
)
def test_a_change_does_not_go_to_the_row_that_has_taken_its_place(merged, base, one, other):
    for versions in permutations((one, other)):
        assert merged(base, *versions).clashes("notes")


@anywhere
def test_the_same_new_order_of_a_numbered_list_counts_once(merged):
    new = "1. Pay the rent. Soon.\n2. Buy milk. Soon.\n"
    document = merged("1. Buy milk. Soon.\n2. Pay the rent. Soon.\n", new, new)
    assert (text(document), document.clashes("notes")) == (new, [])


@anywhere
@pytest.mark.parametrize("count", [5, 600])
@pytest.mark.parametrize("ending", ["\n", "\r\n"])
def test_a_version_with_lf_merges_into_notes_with_crlf(merged, count, ending):
    base = "".join(f"- Customer {number} pays on day {number}.\n" for number in range(count)) + "\n# End\n"
    one = base.split("\n", 1)[1] + "- Closed in August\n"
    for versions in permutations((one, base.replace("day 3.", "day 28.").replace("\n", ending))):
        document = merged(base.replace("\n", "\r\n"), *versions)
        assert text(document).splitlines() == one.replace("day 3.", "day 28.").splitlines()
        assert document.clashes("notes") == []


@pytest.mark.parametrize("seed", range(3))
def test_line_endings_make_no_difference_at_a_commit(seed):
    rng = random.Random(seed)
    for _ in range(50):
        versions = [version + "\n" for version in random_versions(rng)]
        mixed = [re.sub("\n", lambda _: rng.choice(["\n", "\r\n"]), version) for version in versions]
        assert text(on_one_replica(*mixed)).splitlines() == merge(*versions).splitlines()


def test_a_lone_rewrite_reads_back_with_its_own_line_endings():
    rng = random.Random(0)
    (document,) = replicas("", 1)
    for _ in range(500):
        rewrite(document, wanted := "".join(rng.choices(["Ann sits. ", "é", "\r", "\n", "\r\n", "\r\n"], k=8)))
        assert text(document) == wanted


def test_lines_that_clash_at_a_commit_stay_whole():
    document = on_one_replica("Ann pays. It is 40\n", "Ann pays. It is 50\n", "Ann pays. It is 60\n")
    assert document.clashes("notes") == [("Ann pays. It is 50\n", "Ann pays. It is 60\n")]


def test_a_sentence_of_a_deleted_line_does_not_run_into_the_next_line():
    document = across_a_partition("Ann sits. Bob runs.\n# Log\n", "# Log\n", "Ann lies. Bob runs.\n# Log\n")
    assert (text(document), document.clashes("notes")) == ("Ann lies. \n# Log\n", [("Ann lies. ", "")])


def test_sides_that_arrive_at_one_line_in_several_steps_have_it_once():
    one, other, third = replicas("is 40\n", 3)
    for document, new in ((one, 45), (one, 50), (other, 60), (third, 50)):
        rewrite(document, f"is {new}\n")
    sync(one, other, third)
    assert (text(one), one.clashes("notes")) == ("is 50\nis 60\n", [("is 50\n", "is 60\n")])


@anywhere
def test_a_deleted_text_leaves_no_version_behind(merged):
    document = merged("a\nb", "secret\nsecret 1", "secret\nsecret 2")
    splice(document, 0, len(text(document)), "")
    assert (text(document), document.clashes("notes"), document.names) == ("", [], ["notes"])
    assert b"secret" not in document.diff({})


def test_an_edit_by_position_finds_its_place_in_a_rewritten_line():
    (document,) = replicas("Ann pays 40", 1)
    read = document.read("notes")
    rewrite(document, "Barbara pays 40")
    splice(document, 4, 8, "owes", read)
    assert text(document) == "Barbara owes 40"


@anywhere
def test_hundreds_of_edits_of_a_large_text_merge_exactly(merged):
    def notes(*changed):
        return "".join(f"- {at} is {'new' if at % 4 in changed else 'old'}\n\n" for at in range(1000))

    assert text(merged(notes(), notes(0), notes(1))) == notes(0, 1)


@anywhere
def test_distant_edits_among_equal_lines_merge_exactly(merged):
    def notes(*headings):
        return ("- ok\n" * 5000).join(headings)

    document = merged(notes("a\n", "b\n", "c\n"), notes("", "b\n", "C\n"), notes("a\n", "B\n", "c\n"))
    assert text(document) == notes("", "B\n", "C\n")


# Random edits


def random_line(rng):
    words = [rng.choice(["-", "-", "##", "1."]), *rng.choices(WORDS, k=rng.randint(1, 6)), f"n{rng.getrandbits(32)}"]
    return " ".join(words)


def random_versions(rng):
    """Make Markdown and two versions with replaced and deleted lines. Some of their edits are the same."""
    lines = [random_line(rng) if rng.random() < 0.8 else "" for _ in range(rng.randint(1, 30))]
    sides = [lines.copy(), lines.copy()]
    for at in rng.choices(range(len(lines)), k=rng.randint(2, 6)):
        words = lines[at].split(" ")
        words[rng.randrange(len(words))] = str(rng.getrandbits(32))
        new = rng.choice([None, " ".join(words), random_line(rng), f"{random_line(rng)}\n{random_line(rng)}"])
        for side in rng.sample(sides, rng.choice([1, 1, 1, 2])):
            side[at] = new
    end = rng.choice(["\n", "\n", ""]) if lines[-1] else "\n"
    return ["\n".join(line for line in version if line is not None) + end for version in (lines, *sides)]


def git_merge(folder, base, one, other):
    for name, content in (("base", base), ("one", one), ("other", other)):
        (folder / name).write_bytes(content.encode())
    command = ["git", "merge-file", "-p", "one", "base", "other"]
    result = subprocess.run(command, cwd=folder, capture_output=True, check=False)
    return None if result.returncode else result.stdout.decode()


SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(1, 20))]


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
@pytest.mark.parametrize("seed", SEEDS)
def test_what_git_merges_cleanly_gives_the_same_text(seed, tmp_path):
    rng = random.Random(seed)
    clean = 0
    for _ in range(150):
        versions = random_versions(rng)
        old, one, other = (set(version.split()) for version in versions)
        expected = git_merge(tmp_path, *versions)
        clean += expected is not None
        for document in (on_one_replica(*versions), across_a_partition(*versions)):
            assert (one | other) - old <= set(text(document).split()) <= one | other, versions
            if expected is not None and "\n" * 4 in versions[0]:  # it is a guess which of three blank lines is gone
                assert re.sub("\n\n+", "\n\n", text(document)) == re.sub("\n\n+", "\n\n", expected), versions
            else:
                assert expected in (None, text(document)), versions
    assert clean > 50


@pytest.mark.parametrize("seed", SEEDS)
def test_replicas_read_their_own_edits_and_agree_after_any_history(seed):
    rng = random.Random(seed)
    pool = ["", "x", "Ann sits. Bob runs.", "Ann lies. Bob runs.", "😀 é", "is 40", "is 50"]
    for _ in range(20):
        documents = replicas("\n".join(pool), 3)
        for document in rng.choices(documents, k=25):
            had_clash = bool(document.clashes("notes"))
            if rng.random() < 0.2:
                start = rng.randint(0, len(text(document)))
                wanted = splice(document, start, min(start + 2, len(text(document))), rng.choice(["", "é", "\n"]))
            else:
                lines = text(document).split("\n")
                at = rng.randint(0, len(lines))
                lines[at : at + rng.randint(0, 2)] = rng.choices(pool, k=rng.randint(0, 2))
                rewrite(document, wanted := "\n".join(lines))
            if text(document) != wanted:  # a line that both versions of a clash now begin with counts once
                assert had_clash
                assert set(text(document).splitlines()) == set(wanted.splitlines())
            if rng.random() < 0.3:
                sync(*rng.sample(documents, 2))
        sync(*documents)
