"""Approvals in a replay: an answer counts only for the question that the person has seen."""
