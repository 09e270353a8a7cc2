import os

import django
from django.conf import settings

MODEL = "gpt-4o-mini"
TASK_OPTIONS = {"on_changed": os.environ["ON_CHANGED"]} if "ON_CHANGED" in os.environ else {}

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "hotel.db"}})
django.setup()
