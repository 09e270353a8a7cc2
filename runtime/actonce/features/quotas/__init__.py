"""Rate limits and budgets that replicas share as permits."""
