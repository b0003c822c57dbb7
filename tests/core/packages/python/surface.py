"""Prints the public names, members and parameters of the installed package, one a line."""

import inspect
import re
import typing

import tickwire

# Only the package itself calls their constructors.
HANDLES = (tickwire.Client, tickwire.Publisher, tickwire.Stream, tickwire.SyncClient, tickwire.SyncStream, tickwire.SyncWatchlist, tickwire.Watchlist)
PROTOCOLS = ("__aenter__", "__aexit__", "__aiter__", "__anext__", "__enter__", "__exit__", "__iter__", "__next__")


def function_lines(name, function):
    parameters = [it for it in inspect.signature(function).parameters.values() if it.name != "self"]
    required = sum(it.default is it.empty and it.kind not in (it.VAR_POSITIONAL, it.VAR_KEYWORD) for it in parameters)
    yield f"{name}({required} required){' async' if inspect.iscoroutinefunction(function) else ''}"
    for position, parameter in enumerate(parameters, 1):
        place = "keyword" if parameter.kind in (parameter.KEYWORD_ONLY, parameter.VAR_KEYWORD) else f"parameter {position}"
        yield f"{name} {place}: {parameter.replace(annotation=parameter.empty)}"


def class_lines(name, cls):
    yield from (f"{name} extends {base.__name__}" for base in cls.__mro__[1:-1])
    yield from (f"{name}.{attribute}" for attribute in re.findall(r"self\.([a-z]\w*)(?:: .+?)? = ", inspect.getsource(cls)))
    if cls not in HANDLES:
        yield from function_lines(name, cls.__init__)
    for key, member in vars(cls).items():
        if key in PROTOCOLS or not key.startswith("_"):
            yield from function_lines(f"{name}.{key}", member) if inspect.isfunction(member) else [f"{name}.{key}"]


def lines(name, item):
    yield name
    if inspect.isclass(item):
        yield from class_lines(name, item)
    elif inspect.isfunction(item):
        yield from function_lines(name, item)
    else:
        yield from (f"{name} = {variant!r}" for variant in typing.get_args(item))


for exported in tickwire.__all__:
    print(*lines(exported, getattr(tickwire, exported)), sep="\n")
