"""One package per program. Each defines RECIPE and is found by its folder name."""
