"""Ownership in practice: decides which open tasks this replica runs, and when it may claim them."""
