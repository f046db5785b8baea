"""The parts of tests/scenarios/ownership-ha."""
