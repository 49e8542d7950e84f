"""Background work of a member: compaction, corruption checks, alarms, the cluster version."""
