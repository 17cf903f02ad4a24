"""Tests of the description that need no agent."""

import json
import re
import unittest

import routes
from description import DOCUMENT, OPERATIONS, ROOT, Checker, Json, Mismatch, Response, operation_of, resolve
from openapi_spec_validator import validate

# One route serves both a kind's list and its entries, since its placeholder takes the rest of the path.
ROUTE_OF_PATH = {"/v1/config/{kind}/{name}": "/v1/config/{kind}"}


def route_table() -> set[tuple[str, str]]:
    source = (ROOT / "engine/api/http/src/endpoints/routes.rs").read_text(encoding="utf-8")
    table = re.sub(r"//.*", "", source.split("macro_rules! served_routes")[1].split("\n}")[0])
    rows = re.findall(r'"(/[^"]*)" \[([A-Z ]+)\]', table)
    assert len(rows) == table.count(";"), "a row of the route table was not understood"
    return {(method, path) for path, methods in rows for method in methods.split()}


class Document(unittest.TestCase):
    def test_is_valid_openapi(self) -> None:
        validate(DOCUMENT)

    def test_has_the_paths_and_methods_of_the_route_table(self) -> None:
        described = {(method, ROUTE_OF_PATH.get(path, path)) for method, path in OPERATIONS}
        self.assertEqual(route_table(), described, "the first set is served, and the second is described")

    def test_the_manual_has_the_current_table_of_routes(self) -> None:
        page = routes.PAGE.read_text(encoding="utf-8")
        self.assertEqual(page, routes.render(), "run target/openapi/bin/python engine/tests/openapi/routes.py")

    def test_has_the_version_of_the_workspace(self) -> None:
        manifest = (ROOT / "Cargo.toml").read_text(encoding="utf-8")
        self.assertEqual(re.findall(r'^version = "(.*)"', manifest, re.MULTILINE), [DOCUMENT["info"]["version"]])

    def test_each_operation_has_a_summary_a_tag_and_an_acl_rule(self) -> None:
        tags = [[tag["name"]] for tag in DOCUMENT["tags"]]
        for route, operation in OPERATIONS.items():
            with self.subTest(route):
                self.assertTrue(operation["summary"])
                self.assertIn(operation["tags"], tags)
                self.assertRegex(operation["description"], r"(?m)^ACL: ")

    def test_each_component_is_used(self) -> None:
        kinds = ["parameters", "headers", "responses", "schemas"]
        defined = {f"{kind}/{name}" for kind in kinds for name in DOCUMENT["components"][kind]}
        self.assertEqual(defined, set(re.findall(r'"#/components/([^"]+)"', json.dumps(DOCUMENT))))

    def test_no_property_is_only_null(self) -> None:
        """OpenAPI Generator crashes on such a property."""
        self.assertEqual(re.findall(r'"(\w+)": {[^{}]*"type": (?:"null"|\["null"\])', json.dumps(DOCUMENT)), [])

    def test_no_error_message_is_a_result(self) -> None:
        """openapi-python-client returns a listed response by its first media type, and raises only for the others."""
        for route, operation in OPERATIONS.items():
            for status, response in operation["responses"].items():
                with self.subTest(route, status=status):
                    self.assertRegex(status, r"^\d{3}$")
                    content = resolve(response).get("content", {})
                    if int(status) >= 400 and next(iter(content), None) == "text/plain":
                        self.assertNotIn("schema", content["text/plain"])

    def test_examples_fit_their_schemas(self) -> None:
        for route, operation in OPERATIONS.items():
            for content in operation.get("requestBody", {}).get("content", {}).values():
                if "example" in content:
                    with self.subTest(route):
                        Checker().value(content["schema"], content["example"])

    def test_a_response_that_differs_is_found(self) -> None:
        def check(entry: Json, status: int = 200, header: str = "x-consul-index") -> None:
            body = json.dumps({"Results": [{"KV": entry}], "Errors": None}).encode()
            headers = {"content-type": "application/json", header: "1"}
            Checker().response(operation_of("PUT", "/v1/txn"), Response(status, headers, body))

        entry = {"Key": "a", "Value": None, "Flags": 0, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": 1}
        check(entry)
        self.assertRaisesRegex(Mismatch, r"undocumented field \$.Results\[0\].KV.New", check, entry | {"New": 1})
        self.assertRaisesRegex(Mismatch, "not of type 'integer'", check, entry | {"Flags": "0"})
        self.assertRaisesRegex(Mismatch, "required", check, {"Key": "a"})
        self.assertRaisesRegex(Mismatch, "undocumented status", check, entry, status=201)
        self.assertRaisesRegex(Mismatch, "undocumented body", check, entry, status=400, header="age")
        self.assertRaisesRegex(Mismatch, "undocumented header", check, entry, header="x-curia-new")
