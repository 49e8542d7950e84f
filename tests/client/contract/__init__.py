"""The contract of blocks, from docs/guarantees.md, on all three clients."""
