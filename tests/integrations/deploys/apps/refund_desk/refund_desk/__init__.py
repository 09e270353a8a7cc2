"""A shop's refund desk: a clerk approves each refund."""
