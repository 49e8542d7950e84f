"""Makes the mutants of a module's functions, with mutmut's operators and with three of our own."""

from collections.abc import Iterator
from itertools import accumulate

import libcst as cst
from libcst.metadata import PositionProvider, WhitespaceInclusivePositionProvider
from mutmut.mutation.mutators import mutation_operators

from tests.mutation.mutant import Mutant

# "string.wrap" changes the same strings, and "statement" empties the same cases.
REDUNDANT_OPERATORS = {"string.lower", "string.upper", "match"}
DIAGNOSTIC_CALLS = {"invariant", "debug", "info", "warning", "error", "exception"}
STATEMENTS = cst.BaseSmallStatement | cst.BaseCompoundStatement | cst.MatchCase | cst.ExceptHandler

type Change = tuple[str, cst.CSTNode]  # an operator's name, and the node that it makes


def mutants_of(path: str, source: str) -> Iterator[Mutant]:
    wrapper = cst.MetadataWrapper(cst.parse_module(source), unsafe_skip_copy=True)
    positions = wrapper.resolve(PositionProvider)
    spans = wrapper.resolve(WhitespaceInclusivePositionProvider)
    line_starts = [0, 0, *accumulate(len(line) + 1 for line in source.split("\n"))]
    for name, function in _functions(wrapper.module):
        statements = dict(_walk(function.body, function))
        neighbours = Neighbours(function, list(statements))
        for node, statement in statements.items():
            for operator, new in (*_by_mutmut(node), *_deletions(node), *neighbours.of(node)):
                span = spans[node]
                yield Mutant(
                    path,
                    name,
                    operator,
                    first_line=positions[statement].start.line,
                    last_line=positions[node].end.line,
                    start=line_starts[span.start.line] + span.start.column,
                    end=line_starts[span.end.line] + span.end.column,
                    text=wrapper.module.code_for_node(new),
                )


def _functions(block, prefix: str = "") -> Iterator[tuple[str, cst.FunctionDef]]:
    for node in block.body:
        if isinstance(node, cst.ClassDef):
            yield from _functions(node.body, f"{prefix}{node.name.value}.")
        elif isinstance(node, cst.FunctionDef) and node.name.value != "__repr__":
            yield prefix + node.name.value, node


def _walk(node: cst.CSTNode, statement: cst.CSTNode) -> Iterator[tuple[cst.CSTNode, cst.CSTNode]]:
    """Yield the nodes that may be mutated, each with its innermost statement."""
    if _is_prose(node) or _is_diagnostic(node):
        return
    if isinstance(node, STATEMENTS):
        statement = node
    yield node, statement
    match node:
        case cst.Raise():
            children = []
        case cst.Attribute() | cst.Arg():
            children = [node.value]  # the other name is not a variable
        case _:
            children = node.children
    for child in children:
        yield from _walk(child, statement)


def _code(node: cst.CSTNode) -> str:
    return cst.Module([]).code_for_node(node)


def _is_prose(node: cst.CSTNode) -> bool:
    return isinstance(node, cst.BaseString) and len(_code(node).strip("bf'\"").split()) > 1


def _is_diagnostic(node: cst.CSTNode) -> bool:
    match node:
        case cst.Expr(value=cst.Call(func=function)):
            return _code(function).rpartition(".")[2] in DIAGNOSTIC_CALLS
    return isinstance(node, cst.Annotation | cst.Assert)


def _by_mutmut(node: cst.CSTNode) -> Iterator[Change]:
    for node_type, name, operator in mutation_operators:
        if isinstance(node, node_type) and name not in REDUNDANT_OPERATORS:
            for new in operator(node):
                # Replacing False with None, for example, rarely changes anything.
                removed = _values(node) - _values(new)
                if not any(_is_prose(v) or _code(v) in ("0", "False", "None") for v in removed):
                    yield name, new


def _values(node: cst.CSTNode) -> set[cst.CSTNode]:
    if isinstance(node, cst.Call):
        return {argument.value for argument in node.args}
    return {node.value} if isinstance(node, cst.Assign | cst.AnnAssign) else set()


def _deletions(node: cst.CSTNode) -> Iterator[Change]:
    """Forget a statement that has an effect, or one half of a condition."""
    match node:
        case (
            cst.Expr(value=cst.Call() | cst.Await())
            | cst.Assign(targets=[cst.AssignTarget(target=cst.Attribute() | cst.Subscript()), *_])
            | cst.Return(value=None)
            | cst.Continue()
            | cst.Raise()
            | cst.Del()
        ):
            yield "statement", cst.Pass()
        case cst.BooleanOperation():
            for half in (node.left, node.right):
                lpar, rpar = [*node.lpar, *half.lpar], [*half.rpar, *node.rpar]
                yield "operand", half.with_changes(lpar=lpar, rpar=rpar)


class Neighbours:
    """Exchanges a field or a variable that a function reads for the nearest one of its kind.

    Fields are of one kind if they belong to the same object.  Variables are of one kind if they
    are parameters of the same type, or if the function compares them, computes with them, or puts
    them into one tuple.
    """

    def __init__(self, function: cst.FunctionDef, nodes: list[cst.CSTNode]) -> None:
        self._kinds: dict[object, set[str]] = {}
        for parameter in (*function.params.params, *function.params.kwonly_params):
            if parameter.annotation:
                annotation = _code(parameter.annotation.annotation)
                self._kinds.setdefault(annotation, set()).add(parameter.name.value)
        excluded = set()  # what is called, assigned to, or only leads to a field
        for node in nodes:
            match node:
                case cst.Call():
                    excluded.add(node.func)
                case (
                    cst.AssignTarget()
                    | cst.AnnAssign()
                    | cst.For()
                    | cst.CompFor()
                    | cst.NamedExpr()
                ):
                    excluded.update(dict(_walk(node.target, node)))
                case cst.Attribute():
                    if isinstance(node.value, cst.Attribute):
                        excluded.add(node.value)
                    self._kinds.setdefault(f"{_code(node.value)}.", set()).add(_code(node))
                case cst.Comparison():
                    self._relate(node.left, *(target.comparator for target in node.comparisons))
                case cst.BinaryOperation():
                    self._relate(node.left, node.right)
                case cst.Tuple():
                    self._relate(*(element.value for element in node.elements))
        self._reads = {
            node: (position, _code(node))
            for position, node in enumerate(nodes)
            if isinstance(node, cst.Name | cst.Attribute) and node not in excluded
        }

    def _relate(self, *nodes: cst.CSTNode) -> None:
        names = (node.value for node in nodes if isinstance(node, cst.Name))
        self._kinds[nodes] = set(filter(str.islower, names))

    def of(self, node: cst.CSTNode) -> Iterator[Change]:
        if node not in self._reads:
            return
        position, code = self._reads[node]
        related = {name for kind in self._kinds.values() if code in kind for name in kind} - {code}
        distances = {
            other: abs(other_position - position)
            for other, (other_position, other_code) in self._reads.items()
            if other_code in related
        }
        if distances:
            yield "neighbour", min(distances, key=distances.get)
