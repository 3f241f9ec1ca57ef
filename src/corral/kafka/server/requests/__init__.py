"""From the bytes of a request to its handler, and back: limits, authorization, dispatch, responses."""
