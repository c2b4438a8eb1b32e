"""Generates a client from an OpenAPI document, and reads a service's responses with it.

Usage: openapi_client.py DIRECTORY

DIRECTORY/input.json has the `document` and the `responses` to GET requests, by their paths.
The client is generated in DIRECTORY. The exit code is 1 if a check fails.
"""

import importlib
import json
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import httpx
import jsonschema

PACKAGE = "generated"

# These routes return a stream or plain text, or the document itself.
WITHOUT_SCHEMA = re.compile(r"/stream$|/hsm/events$|/openapi\.json$")


def success_schema(operation: dict[str, Any]) -> dict[str, Any] | None:
    return operation["responses"]["200"].get("content", {}).get("application/json", {}).get("schema")


def check_every_route_has_a_schema(document: dict[str, Any]) -> None:
    missing = [
        f"{method} {path}"
        for path, methods in document["paths"].items()
        for method, operation in methods.items()
        if path.startswith("/api/") and not WITHOUT_SCHEMA.search(path) and not success_schema(operation)
    ]
    if missing:
        sys.exit(f"these routes have no response schema: {missing}")


def route_of(document: dict[str, Any], request: str) -> tuple[str, dict[str, str]]:
    """Returns the document's path that matches a request, and the values of its parameters."""
    # A fixed path takes precedence over one with parameters.
    for route in sorted(document["paths"], key=lambda route: route.count("{")):
        pattern = re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", route)
        if match := re.fullmatch(pattern, request.partition("?")[0]):
            return route, match.groupdict()
    sys.exit(f"the document does not list {request}")


def generate_client(document: dict[str, Any], directory: Path) -> None:
    (directory / "openapi.json").write_text(json.dumps(document))
    (directory / "config.json").write_text(json.dumps({"post_hooks": []}))

    # The generator reports a route or a type that it has to omit only as a warning.
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning", "--meta=none"]
    command += ["--path=openapi.json", "--config=config.json", f"--output-path={PACKAGE}"]
    if subprocess.run(command, cwd=directory, check=False).returncode != 0:
        sys.exit("the generator failed")
    sys.path.insert(0, str(directory))


def module_of(route: str) -> ModuleType:
    name = re.sub(r"\W+", "_", f"get{route}").strip("_")
    return importlib.import_module(f"{PACKAGE}.api.default.{name}")


def read_with_client(route: str, parameters: dict[str, str], body: Any) -> Any:
    """Has the generated client parse a response into its own types, and returns those as JSON again."""
    transport = httpx.MockTransport(lambda _: httpx.Response(200, json=body))
    client = importlib.import_module(PACKAGE).Client("http://service", httpx_args={"transport": transport})

    parsed = module_of(route).sync(*parameters.values(), client=client)
    check_all_members_are_described(parsed, route)
    return parsed.to_dict()


def check_all_members_are_described(value: Any, place: str) -> None:
    """Fails if the client has kept a member as untyped, in an object for which it has typed members."""
    if isinstance(value, list):
        for element in value:
            check_all_members_are_described(element, f"{place}[]")
        return

    attributes = [attribute.name for attribute in getattr(value, "__attrs_attrs__", [])]
    typed = [name for name in attributes if name != "additional_properties"]
    untyped = getattr(value, "additional_properties", {})
    if typed and untyped:
        sys.exit(f"{place}: the schema lacks {sorted(untyped)}")

    for name in typed:
        check_all_members_are_described(getattr(value, name), f"{place}.{name}")
    for name, member in untyped.items():
        check_all_members_are_described(member, f"{place}.{name}")


def main(directory: Path) -> None:
    given = json.loads((directory / "input.json").read_text())
    document = given["document"]
    check_every_route_has_a_schema(document)
    generate_client(document, directory)

    for request, body in given["responses"].items():
        route, parameters = route_of(document, request)
        schema = success_schema(document["paths"][route]["get"])
        jsonschema.Draft202012Validator({**(schema or {}), "components": document["components"]}).validate(body)

        read = read_with_client(route, parameters, body)
        if read != body:
            sys.exit(f"{request}: the client read\n{read}\ninstead of\n{body}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
