"""What Schemathesis cannot know of this API by itself: how lines of JSON are written, and which parameters depend on the body."""

import schemathesis


@schemathesis.serializer("application/x-ndjson", "application/ndjson", "application/jsonl")
def lines_of_json(context, value):
    """The document describes lines as a text: it is sent as it is."""
    return {"data": value if isinstance(value, bytes) else str(value).encode("utf-8", "surrogatepass")}


@schemathesis.hook
def before_load_schema(context, raw_schema):
    """The parameters of a table must fit its text, which a schema cannot say. tests/core/shares covers them."""
    raw_schema["paths"].get("/v1/quotes", {}).get("post", {}).pop("parameters", None)
