"""The parts of tests/lab/rollout-days."""
