"""The conditions and operations from which transactions are built.

    from trioetcd import op

    done = await client.txn(
        when=[op.key("stock").value == 3],
        then=[op.put("stock", 2), op.delete("reserved")],
        otherwise=[op.get("stock")],
    )
    if not done.succeeded:
        print("there are", done.text("stock", "none"))

`trioetcd.client.op` has the same functions.
"""

from trioetcd.client.op import (
    all_of,
    any_of,
    count_prefix,
    delete,
    delete_prefix,
    delete_range,
    get,
    get_from,
    get_prefix,
    get_range,
    key,
    keys,
    not_,
    put,
    txn,
)

__all__ = [
    "all_of",
    "any_of",
    "count_prefix",
    "delete",
    "delete_prefix",
    "delete_range",
    "get",
    "get_from",
    "get_prefix",
    "get_range",
    "key",
    "keys",
    "not_",
    "put",
    "txn",
]
