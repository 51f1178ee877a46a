"""
The handles for asyncio. `npm run docs` generates the blocking handles in `_sync` from every module here but `driver`.

It removes `async`, `await` and the prefix `Async`, so these modules must wait only through `driver`, and never import
`asyncio`.
"""
