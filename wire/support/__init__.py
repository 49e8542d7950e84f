"""Small tools that every layer uses: logging, invariants, measurements, tasks and files."""
