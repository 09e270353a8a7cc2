"""Lists the one-line mutations of a module, and applies them to its functions in this process. No file is changed."""

import ast
import hashlib
import importlib
import inspect
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from operator import attrgetter
from types import CodeType

COMPARISONS = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt, ast.Eq: ast.NotEq, ast.NotEq: ast.Eq}
ARITHMETIC = {ast.Add: ast.Sub, ast.Sub: ast.Add}
CALLS = {"all": "any", "any": "all", "min": "max", "max": "min"}


@dataclass(frozen=True)
class Mutation:
    """The replacement of one expression or statement."""

    name: str
    """A digest of the change. Edits of other code leave it as it is."""
    module: str
    function: str
    old: ast.AST
    new: ast.AST

    def __str__(self) -> str:
        change = f"`{ast.unparse(self.old)}` -> `{ast.unparse(self.new)}`"
        return f"{self.name} {self.function}, line {self.old.lineno}: {change}"


def mutations_of(module: str) -> Iterator[Mutation]:
    """List all mutations of a module's functions and methods, except those of constructors."""
    seen = Counter[str]()
    for function, definition in _functions(_parse(module)):
        for node in ast.walk(definition):
            for old, new in _changes(node):
                if old.lineno == old.end_lineno:
                    change = f"{module} {function} {ast.unparse(old)} {ast.unparse(new)}"
                    seen[change] += 1
                    name = hashlib.sha256(f"{change} {seen[change]}".encode()).hexdigest()[:7]
                    yield Mutation(name, module, function, old, new)


def _parse(module: str) -> ast.Module:
    return ast.parse(inspect.getsource(importlib.import_module(module)))


def _functions(scope: ast.Module | ast.ClassDef, prefix: str = "") -> Iterator[tuple[str, ast.AST]]:
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name != "__init__":
            yield prefix + node.name, node


def _changes(node: ast.AST) -> Iterator[tuple[ast.AST, ast.AST]]:
    match node:
        case ast.If(test) | ast.IfExp(test) | ast.comprehension(ifs=[test]):
            yield test, ast.Constant(True)
            yield test, ast.Constant(False)
        case ast.BoolOp(operator, operands):
            for operand in operands:
                yield operand, ast.Constant(isinstance(operator, ast.And))
        case ast.Compare(left, [operator], right) if type(operator) in COMPARISONS:
            yield node, ast.Compare(left, [COMPARISONS[type(operator)]()], right)
        case ast.BinOp(left, operator, right) if type(operator) in ARITHMETIC:
            yield node, ast.BinOp(left, ARITHMETIC[type(operator)](), right)
        case ast.Call(ast.Name(name), arguments, keywords) if name in CALLS:
            yield node, ast.Call(ast.Name(CALLS[name], ast.Load()), arguments, keywords)
        case ast.Expr(ast.Call() | ast.Await()) | ast.Delete():
            yield node, ast.Pass()
        case ast.Assign([ast.Attribute() | ast.Subscript()]) | ast.AugAssign():
            yield node, ast.Pass()


def apply(mutation: Mutation) -> None:
    """Make this process run the mutated code."""
    _rewrite(mutation.module, [mutation], lambda mutation, node: mutation.new)


def watch(mutations: list[Mutation]) -> Counter[str]:
    """Keep the code's behaviour, and count from now on how often each mutation would have made a difference.

    Both forms of an expression are evaluated, so the operands of comparisons, sums and `CALLS` must have no effects.
    """
    differences = Counter[str]()

    def compare(name: str, old: object, new: object) -> object:
        if (bool(old) if isinstance(new, bool) else old) != new:
            differences[name] += 1
        return old

    def probe(mutation: Mutation, node: ast.AST) -> ast.AST:
        is_statement = isinstance(node, ast.stmt)
        forms = [ast.Constant(True), ast.Constant(False)] if is_statement else [node, mutation.new]
        call = ast.Call(ast.Name("_compare_forms", ast.Load()), [ast.Constant(mutation.name), *forms], [])
        return ast.If(call, [node], []) if is_statement else call

    for module in {mutation.module for mutation in mutations}:
        importlib.import_module(module)._compare_forms = compare
        _rewrite(module, [mutation for mutation in mutations if mutation.module == module], probe)
    return differences


def _rewrite(name: str, mutations: list[Mutation], replace: Callable[[Mutation, ast.AST], ast.AST]) -> None:
    """Give the mutated functions new code, which also reaches every module that has imported them."""
    place = attrgetter("lineno", "col_offset", "end_lineno", "end_col_offset")

    class Rewriter(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST:
            result = self.generic_visit(node)
            for mutation in mutations:
                if type(node) is type(mutation.old) and place(node) == place(mutation.old):
                    result = ast.copy_location(replace(mutation, result), node)
            return result

    module = importlib.import_module(name)
    compiled = compile(ast.fix_missing_locations(Rewriter().visit(_parse(name))), module.__file__, "exec")
    for mutation in mutations:
        code = compiled
        for part in mutation.function.split("."):
            (code,) = (inner for inner in code.co_consts if isinstance(inner, CodeType) and inner.co_name == part)
        function = attrgetter(mutation.function)(module)
        inspect.unwrap(getattr(function, "fget", function)).__code__ = code
