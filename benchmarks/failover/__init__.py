"""How long users wait after a fault, also with an action under way."""
