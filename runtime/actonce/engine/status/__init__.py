"""Status of a replica for people and programs: reports, health warnings and wait reasons."""
