"""Servers, processes and installations, for the Python tests and the benchmarks."""
