import os

DATABASE = "sqlite:///shop.db"
APPROVAL_TIMEOUT = "2d"
AGENT_OPTIONS = {"replay": os.environ["REPLAY"]} if "REPLAY" in os.environ else {}
TASK_OPTIONS = {"on_changed": os.environ["ON_CHANGED"]} if "ON_CHANGED" in os.environ else {}
