"""State that the worker processes of one service share through memory."""
