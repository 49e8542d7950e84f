# The fast checks of ./scripts/test.sh, before each commit. Run that script once, because these hooks
# use the locked versions in its .venv, and then run `pre-commit install`.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: lint
        entry: .venv/bin/ruff check --fix --force-exclude
        language: system
        types: [python]
      - id: ruff-format
        name: format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types_or: [python, markdown]
      - id: codespell
        name: spelling
        entry: .venv/bin/codespell
        language: system
        types_or: [python, markdown, shell, yaml]
