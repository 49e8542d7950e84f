"""`export` and `import`: their file format, and what an import remembers in its target."""
