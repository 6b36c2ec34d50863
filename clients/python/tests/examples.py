"""Extracts the code blocks of the manual."""

import re
from pathlib import Path

TESTS = Path(__file__).parent
PACKAGE = TESTS.parent


def blocks(path, language):
    return re.findall(rf"^```{language}\n(.*?)^```", Path(path).read_text(), re.MULTILINE | re.DOTALL)
