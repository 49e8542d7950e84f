"""Multi-version key-value store: keys, their revisions, transactions, compaction.

The mvcc actor owns the store together with the rest of the replicated state, so its class,
`MvccActor`, is one layer up, in `actors/apply/actor.py`.
"""
