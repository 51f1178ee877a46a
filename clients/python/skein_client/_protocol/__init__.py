"""The client's side of the stream protocol, docs/reference/stream.md. It runs on an event loop, and never blocks."""
