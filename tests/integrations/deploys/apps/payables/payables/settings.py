import os

MODEL = "gpt-4o"
MAX_ROUNDS = 8
TASK_OPTIONS = {"on_changed": os.environ["ON_CHANGED"]} if "ON_CHANGED" in os.environ else {}
