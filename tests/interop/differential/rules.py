"""The whole list of allowed differences.  Everything else must equal the reference, to the byte.

trioetcd reports the reference's release, but at least 3.6.  `OLD_ONLY` applies to a reference
before 3.6, whose faults later releases have fixed; `ALWAYS` applies to every reference.
"""

OURS = "trioetcd"
REFERENCE = "etcd"
BACKPORTED = "etcd-3.4.23"  # runs next to an old reference: it has fixes that 3.5.1 lacks

SILENT_PROGRESS = "3.5.8: no word of progress while a watch of the stream is yet to start"
HASH_REVISION = "3.6: HashKV says which revision was hashed"
HASH_COMPACTED = "3.6: HashKV accepts the revisions of the last ten compactions"
SORT_OPTION = "3.6: an order or a target that nobody knows is refused"
BASE64 = "3.6: base64 may be URL-safe, and without padding"
TIES = "Go's sort is not stable: its order among equals changed from Go 1.18 to 1.19"

LEASE_KEYS = "the keys of a lease come in the order of a Go map, which is random"
OVERLOOKED = "since 3.5.1: nested calls, old values and the keys of leases are looked at, too"

WATCH_REFUSED = "3.4.21, 3.5.5: a watch that is refused has the id -1, and says why"
HASH_PATH = "since 3.5.1: HashKV has a path of its own at the gateway"
NESTED_PUTS = "3.6: under NOSPACE, puts in nested transactions count as puts"
NEGATIVE_START = "3.6: a watch from a negative revision is rejected"
CHECK_ORDER = "3.6: the operations of a transaction are checked in their order"
WIDE_TAG = "main, 2026: the number of a field has 29 bits, and a tag 32"
ERROR_FIELDS = "errors in JSON have other fields since 3.6"
COMPACTED_PROGRESS = "3.6: no progress on a stream with a watch that compaction has ended"
STREAM_COLON = "3.6: the error for a malformed message of a stream has a colon before its cause"
JSON_DECODER = "3.6 has another JSON decoder"
PROTOBUF_DECODER = "3.7 has another protobuf decoder"
SLOW = "watchers of a stream with 1 MiB unsent catch up later"
BATCHED = "live events of several revisions come together when they happen close together"

OLD_ONLY = {
    SILENT_PROGRESS: "A client may go on from the revision it is told, and would miss what the"
    " watch asked for. 3.4.23 and 3.5.1 answer.",
    HASH_REVISION: "Field 4 of HashKVResponse; it must be the revision asked for, or the current.",
    HASH_COMPACTED: "3.4.23 and 3.5.1 call it compacted. The hash is compared with the history's.",
    STREAM_COLON: "Compared without it.",
    SORT_OPTION: "3.4.23 and 3.5.1 take it for any order they like.",
    BASE64: "3.4.23 and 3.5.1 are asked again with the standard form.",
    OVERLOOKED: "3.4.23 and 3.5.1 do not look at transactions in transactions, at prev_kv and lease"
    " of a transaction's puts, at the open end of a watch, nor at the keys of a lease that is read"
    " or renewed. Asked of trioetcd alone, which must refuse it; who may what is told by 3.5.1.",
    WATCH_REFUSED: "3.5.1 says permission denied, whatever it is; compared with 3.4.23.",
    HASH_PATH: "They have a path for Hash alone.",
    NESTED_PUTS: "3.4.23 and 3.5.1 carry them out, whatever the alarm says.",
    NEGATIVE_START: "3.4.23 and 3.5.1 accept it, and may then forget other watchers; not sent.",
    CHECK_ORDER: "3.4.23 and 3.5.1 report an invalid put before an unreadable range.",
    WIDE_TAG: "As protobuf has it, and the decoder that etcd uses since; that of 3.4.23 and 3.5.1"
    " cuts off what is too much. Only noise has such tags.",
}
ALWAYS = {
    TIES: "3.4.23 (Go 1.19) and 3.5.1 (Go 1.16) disagree. Ours keeps the keys' order; compared is"
    " everything but the order among equals, and which of them a limit leaves.",
    ERROR_FIELDS: "Ours have those of every release; the reference's must be among them.",
    COMPACTED_PROGRESS: "etcd counts that watch as behind until it is canceled; ours responds.",
    JSON_DECODER: "Ours is that of 3.5: malformed JSON gets the same code in other words, and an"
    " unknown name of an enum's value is rejected, where 3.6 ignores it.",
    PROTOBUF_DECODER: "Ours is that of 3.6: malformed bytes get the same code in other words. Bytes"
    " that only one of the two decoders accepts are not sent.",
    SLOW: "Their events come with the store's revision in the header, as in any catch-up. etcd's"
    " bound is a number of responses, whatever their size.",
    BATCHED: "The hub looks once for all that a batch of the log has done; etcd does so for"
    " watchers that were slow. The revision in the header is that of the last event.",
    LEASE_KEYS: "Ours are sorted; compared as sets.",
}
