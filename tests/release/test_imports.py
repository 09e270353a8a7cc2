"""The module paths that programs written against the release import, and the names that they find there."""

import importlib
import importlib.metadata

import pytest

import actonce
import actonce.cli
import actonce.errors

MODULES = {
    "actonce.errors": [
        "ActonceError",
        "ConfigError",
        "NameTaken",
        "UnknownKind",
        "PayloadInvalid",
        "PayloadTooLarge",
        "PollInvalid",
        "KeyReused",
        "MemoryInvalid",
        "MemoryFull",
        "NotSettled",
        "NotAMember",
        "NoSuchTask",
        "NoSuchTarget",
        "Draining",
        "NotConfirmed",
        "WrongState",
        "TaskFailed",
        "StepsChanged",
        "EffectFailed",
        "QuotaError",
        "QuotaBusy",
        "QuotaTimeout",
        "GateClosed",
        "RosterRefused",
        "SinkError",
        "SinkRefused",
        "SinkUnknown",
        "MessageInvalid",
        "ReplicaFailed",
        "JournalError",
        "JournalInUse",
        "JournalForeign",
        "JournalTooNew",
        "JournalTooOld",
        "JournalDamaged",
        "JournalUnreadable",
        "ExportRefused",
        "JournalFailed",
    ],
    "actonce.matrix": ["MatrixError", "MatrixRooms", "MatrixSink", "Message", "answer"],
    "actonce.locks": [
        "LockAddress",
        "LockConflict",
        "LockError",
        "LockRefused",
        "LockService",
        "LockUnreachable",
        "Register",
        "open_locks",
        "parse_lock_url",
    ],
    "actonce.sinks.nostr": ["NostrSink"],
    "actonce.sinks.contract_suite": ["SinkBench", "SinkContract"],
    "actonce.locks.service": [
        "LockError",
        "LockConflict",
        "LockUnreachable",
        "LockRefused",
        "Register",
        "LockService",
        "REQUEST_S",
        "RETENTION_S",
        "RETENTION_S_MIN",
    ],
    "actonce.locks.contract_suite": ["LockBench", "LockContract", "put_until"],
    "actonce_transports.contract": ["End", "Identity", "Link", "Reach", "Receiver", "Transport"],
    "actonce_transports.contract_suite": ["TransportContract"],
    "actonce_transports.contract_tools": ["Mesh", "Recorder", "Side", "Stage"],
}


@pytest.mark.parametrize("path", MODULES)
def test_a_public_module_keeps_its_names(path):
    module = importlib.import_module(path)
    assert [name for name in MODULES[path] if not hasattr(module, name)] == []


@pytest.mark.parametrize(
    "package", ["actonce", "actonce.errors", "actonce.matrix", "actonce_crdt", "actonce_transports"]
)
def test_every_exported_name_exists(package):
    module = importlib.import_module(package)
    assert module.__all__
    assert [name for name in module.__all__ if not hasattr(module, name)] == []


def test_an_error_is_the_same_class_under_both_paths():
    exported = [name for name in MODULES["actonce.errors"] if name in actonce.__all__]
    assert "ActonceError" in exported
    assert [name for name in exported if getattr(actonce, name) is not getattr(actonce.errors, name)] == []


def test_the_command_is_actonce_cli_main():
    entry_point = importlib.metadata.entry_points(group="console_scripts")["actonce"]
    assert entry_point.value == "actonce.cli:main"
    assert entry_point.load() is actonce.cli.main
