import os

DATABASE = "sqlite:///shop.db"
APPROVAL_TIMEOUT = "2d"
TASK_OPTIONS = {"on_changed": os.environ["ON_CHANGED"]} if "ON_CHANGED" in os.environ else {}
