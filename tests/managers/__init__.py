"""Replays of the steps with which cluster managers bootstrap, grow, move and restore etcd."""
