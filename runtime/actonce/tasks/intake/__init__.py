"""The way in: admits a submission, stores it as a task, and delivers its outcome to whoever waits for it."""
