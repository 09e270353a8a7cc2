"""Task intake, ownership, claims and execution."""
