"""Makes a dataclass or a pydantic model from the values of keys.  Pure; pydantic is not imported.

`conversion` walks a class's fields (`hints`) and the stored keys (`entries`) side by side, down to
single values (`scalars`).  `matching` finds the key of a field, and `problems` words the errors.
"""

from trioetcd.client.recipes.settings_parser.conversion import parse_settings
from trioetcd.client.recipes.settings_parser.hints import require_model

__all__ = ["parse_settings", "require_model"]
