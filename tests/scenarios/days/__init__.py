"""The parts of tests/scenarios/rollout-days."""
