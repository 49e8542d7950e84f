"""Raft's state machine. Pure: no clock, no disk, no network.

Read `raft` first (the state machine and what it asks for), then `ready` (the order in which to do
it), then the roles: `follower`, `election`, `leader`. Below them are `log`, `replication` and
`progress` (the followers as their leader sees them), `read_rounds` (linearizable reads),
`quick_election` (after the leader's crash) and `configuration` (members and quorums).
"""
