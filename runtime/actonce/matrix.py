"""Public alias of `actonce.channels.matrix`."""

from actonce.channels.matrix import MatrixError, MatrixRooms, MatrixSink, Message, answer

__all__ = ["MatrixError", "MatrixRooms", "MatrixSink", "Message", "answer"]
