"""A case is one choice from each dimension. This module generates, names and simplifies cases."""

import itertools
import random
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from .choices import DIMENSIONS, FAMILIES, Choice, Dimension

TYPE_PAIRS = tuple(pair for family in FAMILIES for pair in itertools.permutations(family.types, 2))
# Every fourth case compares the next pair of types, because chance alone would miss some in a short run.
_PAIR_INTERVAL = 4


@dataclass(frozen=True)
class Case:
    """`choices` is in the order of the dimensions."""

    choices: tuple[Choice, ...]

    def __getitem__(self, dimension: str) -> Choice:
        return self.choices[[it.name for it in DIMENSIONS].index(dimension)]

    def __str__(self) -> str:
        return " ".join(f"{dimension}={name}" for dimension, name in self.features.items())

    @property
    def features(self) -> dict[str, str]:
        """The names of the choices that are not defaults, by dimension."""
        pairs = zip(DIMENSIONS, self.choices, strict=True)
        return {dimension.name: choice.name for dimension, choice in pairs if choice != dimension.choices[0]}

    def has(self, tag: str) -> bool:
        return any(tag in it.gives.split() for it in self.choices)

    def without(self, other: "Case") -> "Case":
        """This case with the default in every dimension in which the other case has a feature."""
        return _with_features({it: name for it, name in self.features.items() if it not in other.features})

    def reduces_to(self, other: "Case") -> bool:
        """Whether every feature of the other case is a feature of this one, or a simpler form of one."""
        if other.has("mixed") and other["type"] != self["type"]:
            return False
        return all(
            it.name not in other.features or other[it.name].name in (choice.name, *_simpler_names(it, choice))
            for it, choice in zip(DIMENSIONS, self.choices, strict=True)
        )

    def simplifications(self) -> Iterator["Case"]:
        """The cases with a default or a simpler choice in one dimension."""
        for dimension, choice in reversed(list(zip(DIMENSIONS, self.choices, strict=True))):
            # Each pair of types is a cause of its own, so shrinking must not turn one pair into another.
            if dimension.name in self.features and not (dimension.name == "type" and self.has("mixed")):
                for name in (dimension.choices[0].name, *reversed(_simpler_names(dimension, choice))):
                    yield _with_features(self.features | {dimension.name: name})


def generate(seed: int, number: int) -> Case:
    rng = random.Random(f"costs {seed} {number}")
    given = {}
    if number % _PAIR_INTERVAL == 0:
        column, other = TYPE_PAIRS[number // _PAIR_INTERVAL % len(TYPE_PAIRS)]
        given = {"type": column, "other": other, "predicate": rng.choice(("equal", "above", "list"))}

    def choose(dimension: Dimension, choices: Sequence[Choice]) -> Choice | None:
        if dimension.name in given:
            return _named(choices, given[dimension.name])
        if not choices or rng.random() >= dimension.share:
            return None
        return rng.choices(choices, [it.weight for it in choices])[0]

    return _assemble(choose)


def parse(text: str) -> Case:
    """The inverse of `str`. Raises ValueError for a feature that is unknown, or does not apply with the others."""
    case = _with_features(dict(word.partition("=")[::2] for word in text.split()))
    if invalid := set(text.split()) - set(str(case).split()):
        raise ValueError(f"unknown, default or inapplicable features: {' '.join(sorted(invalid))}")
    return case


def _with_features(features: Mapping[str, str]) -> Case:
    """Leaves out the features that do not apply."""
    return _assemble(lambda dimension, choices: _named(choices, features.get(dimension.name)))


def _named(choices: Sequence[Choice], name: str | None) -> Choice | None:
    return next((it for it in choices if it.name == name), None)


def _assemble(choose: Callable[[Dimension, Sequence[Choice]], Choice | None]) -> Case:
    """`choose` gets the choices that apply besides the default, and returns None for the default."""
    chosen, tags = [], set[str]()
    for dimension in DIMENSIONS:
        default, *others = dimension.choices
        applicable = [it for it in others if tags.issuperset(it.needs.split()) and tags.isdisjoint(it.excludes.split())]
        chosen.append(choose(dimension, applicable) or default)
        tags.update(chosen[-1].gives.split())
    return Case(tuple(chosen))


def _simpler_names(dimension: Dimension, choice: Choice) -> list[str]:
    """The chain of ever simpler choices."""
    simpler = _named(dimension.choices, choice.simpler)
    return [simpler.name, *_simpler_names(dimension, simpler)] if simpler else []
