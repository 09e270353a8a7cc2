"""An entry that counts may have the same key as one that a seal leaves out."""

from actonce_crdt import Cut, Intent, Rules, Seal, State, Task, decode, rewrite


def test_compaction_keeps_a_successors_intent_beside_an_ignored_one():
    unsent = Intent("t/post", 2, "a", "t", 1, "out", b"sorry")
    sent = Intent("t/post", 4, "b", "t", 2, "out", b"shipped")
    task, seal = Task("t", 1, "a", "k", b""), Seal("t", 3, "b", 2, 0, 0)
    state = State.fold([((1, 0), task), ((1, 1), unsent), ((2, 0), seal), ((2, 1), sent)])
    rules = Rules(retention=lambda task: 0, pinned=lambda task: False)
    made = rewrite(state, [(2, 0), (2, 1)], {}, None, rules, Cut("b", 9, "b"))
    assert set(map(decode, made.entries)) == {seal, sent}
