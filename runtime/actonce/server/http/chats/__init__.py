"""What the chat routes share, and the protocols that they speak."""
