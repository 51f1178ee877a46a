"""The types of results, which have attributes, and of the arguments that are dictionaries."""

from ._generated_types import *
from ._results import *
