"""The OpenAPI description, and the comparison of requests and responses with it.

The published schemas admit further fields, so that a generated client survives a later release. Here a field that no
schema names is an error, unless its object has `additionalProperties`.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import yaml
from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match

ROOT = Path(__file__).parents[3]
DOCUMENT = yaml.safe_load((ROOT / "docs/reference/openapi.yaml").read_text(encoding="utf-8"))
VALIDATOR = Draft202012Validator(DOCUMENT, format_checker=Draft202012Validator.FORMAT_CHECKER)
OPERATIONS = {
    (method.upper(), path): operation
    for path, item in DOCUMENT["paths"].items()
    for method, operation in item.items()
    if method != "parameters"
}
# The introduction's table of the headers that any response may have.
COMMON_HEADERS = re.findall(r"^\| `(x-[\w-]+)`", DOCUMENT["info"]["description"].lower(), re.MULTILINE)

Json = Any

# What the introduction says of the errors that an operation does not list.
ERROR: Json = {"content": {"text/plain": {}}}


class Mismatch(AssertionError):
    """A request or response differs from the description."""


@dataclass
class Response:
    status: int
    headers: dict[str, str]  # with names in lower case
    body: bytes

    @property
    def media_type(self) -> str:
        return self.headers.get("content-type", "").partition(";")[0]


def resolve(node: Json) -> Json:
    if "$ref" not in node:
        return node
    kind, name = node["$ref"].removeprefix("#/components/").split("/")
    return DOCUMENT["components"][kind][name]


def operation_of(method: str, target: str) -> Json:
    """The operation with the longest fixed text that matches. A final placeholder takes the rest of the path."""
    for path in sorted(DOCUMENT["paths"], key=lambda path: -len(re.sub(r"{\w+}", "", path))):
        pattern = re.sub(r"{\w+}", "[^/]+", re.sub(r"{\w+}$", ".*", path))
        if re.fullmatch(pattern, urlsplit(target).path) and (method, path) in OPERATIONS:
            return OPERATIONS[method, path]
    raise Mismatch(f"undocumented operation {method} {target}")


def parts_of(schema: Json, value: Json) -> Iterator[Json]:
    """The schema, those that it includes, and the alternatives that the value fits."""
    schema = resolve(schema)
    yield schema
    alternatives = schema.get("oneOf", []) + schema.get("anyOf", [])
    fitting = [it for it in alternatives if VALIDATOR.evolve(schema=it).is_valid(value)]
    for part in schema.get("allOf", []) + fitting:
        yield from parts_of(part, value)


class Checker:
    """Checks requests and responses, and records the operations and fields that have occurred."""

    def __init__(self) -> None:
        self.succeeded: set[str] = set()
        self.fields: set[tuple[int, str]] = set()  # by the identity of their schema

    def value(self, schema: Json, value: Json) -> None:
        if error := best_match(VALIDATOR.evolve(schema=schema).iter_errors(value)):
            raise Mismatch(f"{error.json_path}: {error.message}")
        self.walk(schema, value, "$")

    def walk(self, schema: Json, value: Json, place: str) -> None:
        if schema is True or not isinstance(value, list | dict):
            return
        parts = list(parts_of(schema, value))
        if isinstance(value, list):
            items = next(part["items"] for part in parts if "items" in part)
            for position, item in enumerate(value):
                self.walk(items, item, f"{place}[{position}]")
            return
        others = next((part["additionalProperties"] for part in parts if "additionalProperties" in part), None)
        for name, field in value.items():
            if owner := next((part for part in parts if name in part.get("properties", {})), None):
                self.fields.add((id(owner), name))
                self.walk(owner["properties"][name], field, f"{place}.{name}")
            elif others:
                self.walk(others, field, f"{place}.{name}")
            else:
                raise Mismatch(f"undocumented field {place}.{name}")

    def request(self, operation: Json, target: str, body: Json) -> None:
        known = {resolve(parameter)["name"] for parameter in operation.get("parameters", [])}
        for name, _ in parse_qsl(urlsplit(target).query, keep_blank_values=True):
            if name not in known:
                raise Mismatch(f"undocumented parameter {name}")
        if body is None:
            return
        media_type = "application/octet-stream" if isinstance(body, bytes) else "application/json"
        content = operation.get("requestBody", {}).get("content", {})
        if media_type not in content:
            raise Mismatch(f"undocumented request body of type {media_type}")
        if media_type == "application/json":
            self.value(content[media_type]["schema"], body)

    def response(self, operation: Json, response: Response) -> None:
        responses = operation["responses"]
        status = str(response.status)
        if status not in responses and response.status < 400:
            raise Mismatch(f"undocumented status {status}")
        described = resolve(responses.get(status, ERROR))
        self.headers(described.get("headers", {}), response)
        self.body(described.get("content", {}), response)
        if response.status < 300:
            self.succeeded.add(operation["operationId"])

    def headers(self, described: Json, response: Response) -> None:
        schemas = {name.lower(): resolve(header)["schema"] for name, header in described.items()}
        for name, text in response.headers.items():
            if schema := schemas.get(name):
                self.value(schema, text if schema["type"] == "string" else json.loads(text))
            elif name.startswith(("x-consul-", "x-curia-", "x-cache")) and name not in COMMON_HEADERS:
                raise Mismatch(f"undocumented header {name}")

    def body(self, content: Json, response: Response) -> None:
        if "*/*" in content or not (content or response.body):
            return
        if response.media_type not in content:
            raise Mismatch(f"undocumented body of type {response.media_type!r}")
        schema = resolve(content[response.media_type].get("schema", {}))
        if response.media_type == "application/json":
            self.value(schema, json.loads(response.body))
        elif response.media_type == "text/event-stream":
            for name, data in events_of(response.body):
                if name not in schema["x-events"]:
                    raise Mismatch(f"undocumented event {name}")
                self.value(schema["x-events"][name], json.loads(data))

    def unseen_fields(self) -> set[str]:
        return {
            f"{name}.{field}"
            for name, schema in DOCUMENT["components"]["schemas"].items()
            for part in schema.get("allOf", [schema])
            for field in part.get("properties", {})
            if (id(part), field) not in self.fields
        }


def events_of(stream: bytes) -> list[tuple[str, str]]:
    """The name and the data of each server-sent event."""
    return re.findall(r"^event: (.*)\ndata: (.*)\n", stream.decode(), re.MULTILINE)
