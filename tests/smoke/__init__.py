"""The tests with real processes that belong to the quick set. They depend on no timing."""
