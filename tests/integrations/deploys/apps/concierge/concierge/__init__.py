"""A hotel's chat, which books a room once the guest has agreed."""
