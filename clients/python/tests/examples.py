"""Extracts the code blocks of documents, and runs them."""

import __future__

import ast
import inspect
import re
import textwrap
from pathlib import Path

TESTS = Path(__file__).parent
PACKAGE = TESTS.parent


def blocks(path, language):
    text = Path(path).read_text()
    if str(path).endswith(".rst"):
        found = re.findall(rf"^\.\. code-block:: {language}\n\n((?:(?:   .*)?\n?)+)", text, re.MULTILINE)
        return [textwrap.dedent(block) for block in found]
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


class Script:
    """The Python blocks of a document. `run` picks one by a text that only it contains."""

    def __init__(self, path):
        self.blocks, self.unused = blocks(path, "python"), set(blocks(path, "python"))

    async def run(self, text, names, *, elided=None):
        """Runs a block with these global names. `elided` is the dict that the block abbreviates as `{...}`."""
        [block] = [block for block in self.blocks if text in block]
        self.unused.discard(block)
        tree = ast.fix_missing_locations(_Filled(elided).visit(ast.parse(block)))
        # Annotations of fragments name classes that are defined later, as they may in a module with this import.
        flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT | __future__.annotations.compiler_flag
        result = eval(compile(tree, text, "exec", flags), names)
        if inspect.iscoroutine(result):
            await result
        return names


class _Filled(ast.NodeTransformer):
    def __init__(self, elided):
        self.elided = elided

    def visit_Set(self, node):
        is_elision = self.elided is not None and ast.unparse(node) == "{...}"
        return ast.parse(repr(self.elided), mode="eval").body if is_elision else node
