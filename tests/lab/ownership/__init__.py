"""The parts of tests/lab/ownership-ha."""
