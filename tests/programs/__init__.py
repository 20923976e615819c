"""Runs real, unmodified programs against Quorate and compares the results with passing.txt.

To add a program, create a folder in recipes/ (see recipe.py), prove it with `--postgres`, then run `--update`.
"""
